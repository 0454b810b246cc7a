//! IAM authentication at a mock of MSK: a proxy that handles SASL in front of a plain broker.

mod link;

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline_tests::BrokerProcess;
use strandline_types::sync::Mutex;

use super::proxy::{Upstream, listen, read_frame, write_frame};
use super::{FakeBroker, Shell};
use crate::node::BINARY;

const SESSION_MS: u64 = 2000;
const IAM: &str = "sasl.mechanism=AWS_MSK_IAM
sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler
sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required";
const BEARER: &str = "sasl.mechanism=OAUTHBEARER
sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler
sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const KEYS: &str =
    "export AWS_REGION=eu-west-1 AWS_ACCESS_KEY_ID=OFVARIABLE AWS_SECRET_ACCESS_KEY=s";

struct MockMsk {
    shell: Shell,
    address: SocketAddr,
    tokens: Arc<Mutex<Vec<String>>>,
    _broker: BrokerProcess,
}

impl MockMsk {
    fn start() -> Self {
        let shell = Shell::new();
        let (broker, [plain, _]) =
            BrokerProcess::dev(BINARY, &shell.0.path().join("dev"), &["--topic=t:1"]);
        let plain: SocketAddr = plain.parse().unwrap();
        let tokens = Arc::new(Mutex::new(Vec::new()));
        let seen = tokens.clone();
        let address = listen(move |client| serve(client, plain, &seen));
        Self {
            shell,
            address,
            tokens,
            _broker: broker,
        }
    }

    /// The start of a script whose tools use these settings.
    fn client(&self, settings: &str) -> String {
        let file = format!("security.protocol=SASL_PLAINTEXT\n{settings};\n");
        std::fs::write(self.shell.0.path().join("client"), file).unwrap();
        format!(
            "export STRANDLINE_BOOTSTRAP_SERVER={} STRANDLINE_COMMAND_CONFIG=client",
            self.address
        )
    }

    /// The URLs in the tokens since the last call.
    fn take_urls(&self) -> Vec<String> {
        let tokens = std::mem::take(&mut *self.tokens.lock());
        let decode = |token: &String| {
            let padding = "=".repeat((4 - token.len() % 4) % 4);
            self.shell
                .ok(&format!("echo {token}{padding} | tr _- /+ | base64 -d"))
                .stdout
        };
        tokens.iter().map(decode).collect()
    }
}

fn serve(mut client: TcpStream, plain: SocketAddr, tokens: &Mutex<Vec<String>>) -> io::Result<()> {
    let handshake = read_frame(&mut client)?;
    assert!(handshake.ends_with(b"OAUTHBEARER"));
    // The correlation id, no error, and no mechanisms.
    write_frame(&mut client, &[&handshake[4..8], &[0; 6]])?;
    let request = read_frame(&mut client)?;
    let text = String::from_utf8_lossy(&request);
    let (_, token) = text.split_once("n,,\u{1}auth=Bearer ").unwrap();
    tokens
        .lock()
        .push(token.trim_end_matches('\u{1}').to_owned());
    // No error, a null message, and no bytes.
    let success = [0, 0, 255, 255, 0, 0, 0, 0];
    write_frame(
        &mut client,
        &[&request[4..8], &success, &SESSION_MS.to_be_bytes()],
    )?;
    let expiry = Instant::now() + Duration::from_millis(SESSION_MS);
    let mut broker = Upstream::connect(plain, &client)?;
    loop {
        let request = read_frame(&mut client)?;
        if Instant::now() > expiry {
            return client.shutdown(Shutdown::Both);
        }
        write_frame(&mut client, &[&broker.call(&request)?])?;
    }
}

#[test]
fn a_producer_outlasts_its_sessions_with_the_cached_credentials_of_a_profile() {
    let msk = MockMsk::start();
    let client = msk.client(&format!("{IAM} awsProfileName=\"msk\""));
    let printed = msk.shell.ok(&format!(
        r#"{client}; {KEYS}; mkdir .aws
        echo '{{"Version":1,"AccessKeyId":"OFPROFILE","SecretAccessKey":"s"}}' >keys
        printf '[profile msk]\ncredential_process = echo load >>loads; cat keys\n' >.aws/config
        for n in 1 2 3; do echo $n; sleep 2; done | strandline kafka-console-producer --topic t
        cat loads
        strandline kafka-console-consumer --topic t --partition 0 --offset 0 --max-messages 3 --timeout-ms 30000"#
    ));
    assert_eq!(printed.stdout.trim_start_matches('>'), "load\n1\n2\n3\n");
    let urls = msk.take_urls();
    assert!(urls.len() >= 3, "{urls:?}");
    for url in urls {
        assert!(
            url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action="),
            "{url}"
        );
        assert!(url.contains("X-Amz-Credential=OFPROFILE%2F"), "{url}");
    }
}

#[test]
fn a_role_is_assumed_with_the_credentials_of_the_chain() {
    let sts = FakeBroker::start(|_| {
        let body = "<AssumeRoleResponse><AssumeRoleResult><Credentials>\
            <AccessKeyId>OFROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
            <SessionToken>session</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>\
            </Credentials></AssumeRoleResult></AssumeRoleResponse>";
        (200, body.to_owned())
    });
    let msk = MockMsk::start();
    let role = "awsRoleArn=\"arn:aws:iam::123456789012:role/link\" awsStsRegion=\"us-east-2\"";
    let client = msk.client(&format!("{BEARER} {role}"));
    let printed = msk.shell.ok(&format!(
        "{client}; {KEYS}; AWS_ENDPOINT_URL=http://{} strandline kafka-topics --list",
        sts.address
    ));
    assert!(
        printed.stdout.lines().any(|topic| topic == "t"),
        "{printed:?}"
    );
    let request = sts.take_heads();
    assert!(
        request.contains("=OFVARIABLE/") && request.contains("/us-east-2/sts/"),
        "{request}"
    );
    let url = &msk.take_urls()[0];
    assert!(
        url.contains("=OFROLE%2F") && url.contains("Security-Token=session&"),
        "{url}"
    );
}

#[test]
fn a_missing_region_missing_credentials_and_an_unknown_option_are_named() {
    let msk = MockMsk::start();
    for (options, variables, reason) in [
        ("", "", "set AWS_REGION"),
        ("", "AWS_REGION=eu-west-1", "no AWS credentials"),
        (
            "awsRoleSecretAccessKey=hunter2",
            "",
            "does not support the option awsRoleSecretAccessKey",
        ),
    ] {
        let client = msk.client(&format!("{IAM} {options}"));
        let script = format!("{client}; {variables} strandline kafka-topics --list");
        assert!(!msk.shell.fails(&script, reason).stderr.contains("hunter2"));
    }
    assert_eq!(msk.take_urls(), [""; 0]);
}
