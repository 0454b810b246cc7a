//! Records of TLS from strangers, with the settings of a listener that asks for certificates.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use rustls::{ServerConfig, ServerConnection};
use strandline_security::authority::Authority;
use strandline_security::tls::TlsSource;
use strandline_security::tls::server::ServerTls;

static CONFIG: LazyLock<Arc<ServerConfig>> = LazyLock::new(|| {
    let authority = Authority::new("fuzz").unwrap();
    let issued = authority.issue("server", &["localhost"]).unwrap();
    let source = TlsSource::read(&|property| match property {
        "ssl.keystore.key" => Some(issued.key.clone()),
        "ssl.keystore.certificate.chain" => Some(issued.certificate.clone()),
        "ssl.truststore.certificates" => Some(authority.certificate().to_owned()),
        "ssl.client.auth" => Some("required".into()),
        _ => None,
    });
    ServerTls::new(&source.unwrap()).unwrap().config()
});

fuzz_target!(|data: &[u8]| {
    let mut server = ServerConnection::new(CONFIG.clone()).unwrap();
    let mut rest = data;
    while !rest.is_empty() && server.read_tls(&mut rest).is_ok_and(|read| read > 0) {
        if server.process_new_packets().is_err() {
            return;
        }
        assert!(server.is_handshaking(), "nobody has a certificate");
        let _ = server.write_tls(&mut std::io::sink());
    }
});
