//! Secrets of AWS Secrets Manager, by the credentials of this machine: `${aws-sm:NAME}`, or `${aws-sm:NAME:KEY}` of a secret that is a
//! JSON object. An ARN is a name, too, and chooses the region.
//!
//! A process that looks at secrets by the clock pays for each question, so an answer counts for a minute; one that is known stays while AWS
//! does not answer.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use aws_sdk_secretsmanager::Client;
use aws_sdk_secretsmanager::error::DisplayErrorContext;
use strandline_types::Secret;
use strandline_types::sync::Mutex;

/// How long an answer counts.
const FRESH: Duration = Duration::from_secs(60);
/// How long AWS may take, finding credentials included.
const PATIENCE: Duration = Duration::from_secs(15);
/// Parts of an ARN, which has the name of the secret last.
const PARTS_OF_ARN: usize = 7;

struct Known {
    secret: Secret,
    asked: Instant,
}

static KNOWN: LazyLock<Mutex<HashMap<String, Known>>> = LazyLock::new(Mutex::default);

pub(super) fn look_up(place: &str) -> Result<String, String> {
    let (name, key) = split(place);
    let text = current(name)?;
    let Some(key) = key else {
        return Ok(text.expose().to_owned());
    };
    let parsed: serde_json::Value =
        serde_json::from_str(text.expose()).map_err(|_| "the secret is no JSON object")?;
    let value = parsed.get(key).and_then(serde_json::Value::as_str);
    let value = value.ok_or_else(|| format!("the secret has no text {key}"))?;
    Ok(value.to_owned())
}

/// Name or ARN, and the key behind it.
fn split(place: &str) -> (&str, Option<&str>) {
    let parts = if place.starts_with("arn:") {
        PARTS_OF_ARN
    } else {
        1
    };
    let end = place.match_indices(':').nth(parts - 1);
    match end {
        Some((end, _)) => (place.get(..end).unwrap_or(place), place.get(end + 1..)),
        None => (place, None),
    }
}

/// Only the region of an ARN has its secret, whatever region this machine is set to.
fn region_of(name: &str) -> Option<&str> {
    let region = name.strip_prefix("arn:")?.split(':').nth(2)?;
    (!region.is_empty()).then_some(region)
}

fn current(name: &str) -> Result<Secret, String> {
    // Held while AWS is asked: whoever wants the same secret waits for the one answer.
    let mut known = KNOWN.lock();
    let before = known.get(name);
    if let Some(before) = before.filter(|known| known.asked.elapsed() < FRESH) {
        return Ok(before.secret.clone());
    }
    let secret = match (ask(name), before) {
        (Ok(secret), _) => secret,
        (Err(_), Some(before)) => before.secret.clone(),
        (Err(error), None) => return Err(error),
    };
    let asked = Instant::now();
    known.insert(
        name.to_owned(),
        Known {
            secret: secret.clone(),
            asked,
        },
    );
    Ok(secret)
}

/// Asks on a thread of its own: the caller may be one of a runtime, which cannot wait for another.
fn ask(name: &str) -> Result<Secret, String> {
    let name = name.to_owned();
    #[expect(clippy::disallowed_methods, reason = "joined at once")]
    let asking = std::thread::Builder::new().spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| error.to_string())?;
        let asked = async { tokio::time::timeout(PATIENCE, get(&name)).await };
        let answer = runtime.block_on(asked);
        answer.unwrap_or_else(|_| Err(format!("AWS does not respond within {PATIENCE:?}")))
    });
    let asking = asking.map_err(|error| format!("no thread for the request to AWS: {error}"))?;
    let answer = asking.join();
    answer.unwrap_or_else(|_| Err("the request was cancelled before its response".into()))
}

async fn get(name: &str) -> Result<Secret, String> {
    let mut loader = aws_config::defaults(aws_config::BehaviorVersion::latest());
    if let Some(region) = region_of(name) {
        loader = loader.region(aws_config::Region::new(region.to_owned()));
    }
    let config = loader.load().await;
    let request = Client::new(&config).get_secret_value().secret_id(name);
    let answer = request.send().await;
    let answer = answer.map_err(|error| DisplayErrorContext(error).to_string())?;
    let text = answer.secret_string().ok_or("the secret is binary")?;
    Ok(Secret::new(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_colons_of_an_arn_belong_to_it() {
        let arn = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:kafka/admin-a1b2c3";
        assert_eq!(split(arn), (arn, None));
        assert_eq!(split(&format!("{arn}:key")), (arn, Some("key")));
        assert_eq!(split("kafka/admin"), ("kafka/admin", None));
        assert_eq!(split("kafka/admin:key"), ("kafka/admin", Some("key")));
        assert_eq!(split(""), ("", None));
        assert_eq!(region_of(arn), Some("eu-west-1"));
        assert_eq!(region_of("kafka/admin"), None);
    }
}
