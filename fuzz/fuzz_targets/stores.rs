//! Key stores, trust stores and login modules as a file may have them: a key, a zero byte, certificates.
#![no_main]

use libfuzzer_sys::fuzz_target;
use strandline_security::jaas::JaasConfig;
use strandline_security::tls::TlsSource;
use strandline_security::tls::server::ServerTls;

fuzz_target!(|data: &[u8]| {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let _ = JaasConfig::parse(text);
    let (key, trusted) = text.split_once('\0').unwrap_or((text, text));
    let source = TlsSource::read(&|property| match property {
        "ssl.keystore.key" => Some(key.to_owned()),
        "ssl.keystore.certificate.chain" => Some(trusted.to_owned()),
        "ssl.truststore.certificates" => Some(trusted.to_owned()),
        "ssl.client.auth" => Some("required".into()),
        _ => None,
    });
    if let Ok(source) = source {
        let _ = ServerTls::new(&source);
    }
});
