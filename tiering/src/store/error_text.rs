//! Describes and classifies the error responses of a store. Pure.
//!
//! Bodies come from outside, so each is escaped to one line and truncated: none can forge a log
//! line or fill a disk. An error of a store is named by its code, with the property or the place
//! that it points to.

use super::config::{SETTINGS_PREFIX, STORE_SETTINGS, store_setting};

/// Characters of a body, or of an error's text, that are repeated.
const MAX_CHARS: usize = 300;

/// Begins the description of status 503 or 429, so that a description can be classified too.
const THROTTLED: &str = "the object store is busy";
/// Ends the error of a request that the store's back-off has kept from being sent.
pub(super) const NOT_SENT: &str = "(not sent, because the store keeps failing)";

/// The API that a bucket is reached through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    S3,
    Google,
    Azure,
}

/// The text on one line, without control characters, and truncated to a few hundred characters.
pub fn one_line(text: &str) -> String {
    let mut line = String::new();
    let (mut chars, mut space) = (0, false);
    for c in text.chars() {
        if c.is_whitespace() {
            space = !line.is_empty();
            continue;
        }
        if chars >= MAX_CHARS {
            line.push('…');
            break;
        }
        if std::mem::take(&mut space) {
            line.push(' ');
            chars += 1;
        }
        if c.is_control() {
            line.extend(c.escape_default());
        } else {
            line.push(c);
        }
        chars += 1;
    }
    line
}

/// Describes a failed call: the store's own error where there is one, else the client's text.
pub fn describe(error: &object_store::Error) -> String {
    describe_text(&error.to_string())
}

pub(super) fn describe_text(text: &str) -> String {
    let cause = describe_cause(text);
    if matches!(status_in(text), Some(429 | 503)) && !is_of_token(text) {
        return format!("{THROTTLED}: {cause}");
    }
    cause
}

/// Whether the cause of an error is that the store has asked for patience. Such an error says
/// nothing about an object. The released errors keep a store's response only as text.
#[doc(hidden)]
pub fn is_throttling(error: &dyn std::fmt::Display) -> bool {
    error.to_string().contains(THROTTLED)
}

/// Whether a call has failed without a request to the store, so that nothing is billed.
pub(crate) fn is_unsent(error: &object_store::Error) -> bool {
    error.to_string().contains(NOT_SENT)
}

pub(super) fn lacks_credentials(error: &object_store::Error) -> bool {
    let text = error.to_string();
    is_of_token(&text) || text.contains("credentials error")
}

/// The parts of an error's body that [`describe`] uses.
pub(super) fn shortened(body: &str) -> String {
    match error_of_s3(body).filter(|_| !is_web_page(body)) {
        Some((code, message)) => format!(
            "<Error><Code>{}</Code><Message>{}</Message></Error>",
            one_line(code),
            one_line(message)
        ),
        None => one_line(body),
    }
}

fn describe_cause(text: &str) -> String {
    if is_web_page(text) {
        return format!(
            "the response is a web page, not from an object store: {}",
            one_line(text)
        );
    }
    let of_store = error_of_s3(text).filter(|_| !is_of_token(text));
    let (description, hint) = of_store.map_or_else(
        || (in_plain_words(text), hint_without_response(text)),
        |(code, message)| {
            let description = format!("{} {}", one_line(code), one_line(message));
            (description, hint(code))
        },
    );
    let hint = hint.map(|h| format!(" ({h})"));
    format!("{description}{}", hint.unwrap_or_default())
}

/// The client's text, which begins with the cause instead of "Generic S3 error".
fn in_plain_words(text: &str) -> String {
    let details = text
        .strip_prefix("Generic ")
        .and_then(|rest| rest.split_once(" error: "));
    let details = one_line(details.map_or(text, |(_, details)| details));
    if text.contains("error sending request") && !is_of_token(text) && !is_of_certificate(text) {
        return format!("no response from the object store: {details}");
    }
    details
}

/// The advice for a request to which no store has responded.
fn hint_without_response(text: &str) -> Option<&'static str> {
    if is_of_token(text) {
        return Some(if text.contains("Generic GCS") {
            "look at GOOGLE_APPLICATION_CREDENTIALS, or the service account of this machine: there is no access token"
        } else {
            "look at AZURE_CLIENT_ID, AZURE_TENANT_ID and their secret or token file, the managed identity of this machine, or \
             AZURE_STORAGE_ACCOUNT_KEY: there is no access token"
        });
    }
    if text.contains("credentials error") {
        return Some(
            "look at strandline.remote.store.access.key.id and strandline.remote.store.secret.access.key, or AWS_ACCESS_KEY_ID \
             and AWS_SECRET_ACCESS_KEY, or the role of this machine: there are no credentials",
        );
    }
    if is_of_certificate(text) {
        return Some(
            "the store's TLS certificate is not accepted: check its names and dates, and trust its CA with AWS_CA_BUNDLE or \
             SSL_CERT_FILE",
        );
    }
    if text.contains("error sending request") {
        return Some(
            "look at strandline.remote.store.endpoint, its host, port and scheme: no object store responds there",
        );
    }
    None
}

fn is_of_certificate(text: &str) -> bool {
    text.contains("invalid peer certificate")
}

/// Whether the request for an access token failed, so that the store was never asked.
fn is_of_token(text: &str) -> bool {
    let phrases = [
        "token request",
        "token response",
        "federated token",
        "get-access-token",
    ];
    phrases.iter().any(|phrase| text.contains(phrase))
}

/// The HTTP status in the text of an error. `object_store` does not export the type that holds it.
fn status_in(text: &str) -> Option<u16> {
    let (_, rest) = text.split_once("status code: ")?;
    rest.get(..3)?.parse().ok()
}

/// Whether a retry may succeed: the network or the server failed, or the server asks for patience.
pub(crate) fn is_transient(error: &object_store::Error) -> bool {
    if !matches!(error, object_store::Error::Generic { .. }) {
        return false;
    }
    let text = error.to_string();
    match status_in(&text) {
        // A metadata server responds with these while it starts or is updated.
        Some(404 | 410) => is_of_token(&text),
        Some(408 | 429) => true,
        Some(400..500) => matches!(error_of_s3(&text), Some(("RequestTimeout", _))),
        _ => !is_of_certificate(&text),
    }
}

/// Whether the store rejected the credentials, or denied the request to them.
pub(super) fn is_forbidden(error: &object_store::Error) -> bool {
    use object_store::Error::{PermissionDenied, Unauthenticated};
    let text = error.to_string();
    // Listings and some other requests report every status as a generic error.
    matches!(error, PermissionDenied { .. } | Unauthenticated { .. })
        || (matches!(status_in(&text), Some(401 | 403)) && !is_of_token(&text))
}

/// Whether the store rejected the form of a request, as S3 does for a missing checksum.
pub(super) fn is_invalid_request(error: &object_store::Error) -> bool {
    let text = error.to_string();
    let code = error_of_s3(&text).map(|(code, _)| code);
    status_in(&text) == Some(400) && matches!(code, Some("InvalidRequest" | "MissingContentMD5"))
}

/// Whether the store responded that a multipart upload does not exist, or no longer does.
pub(crate) fn is_unknown_upload(error: &object_store::Error) -> bool {
    let text = error.to_string();
    status_in(&text) == Some(404) && matches!(error_of_s3(&text), Some(("NoSuchUpload", _)))
}

fn is_web_page(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.contains("<html") || text.contains("<!doctype html")
}

/// Code and message of `<Error>`.
pub(super) fn error_of_s3(text: &str) -> Option<(&str, &str)> {
    let (_, error) = text.split_once("<Error")?;
    let code = element(error, "Code")?;
    Some((code, element(error, "Message").unwrap_or_default()))
}

/// The text of the first element of this name.
pub(super) fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    let (inner, _) = rest.split_once(&format!("</{name}>"))?;
    Some(inner)
}

/// Makes the settings in an error those of the store `id`.
pub(super) fn with_store_id(error: &str, id: &str) -> String {
    let is_of_key = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let mut parts = error.split(SETTINGS_PREFIX);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name = part.split(|c| !is_of_key(c)).next().unwrap_or_default();
        let is_of_each = STORE_SETTINGS.contains(&name.trim_end_matches('.'));
        text.push_str(&store_setting(is_of_each.then_some(id), part));
    }
    text
}

/// Where to look, by the error codes of S3, Cloud Storage and Azure.
fn hint(code: &str) -> Option<&'static str> {
    Some(match code {
        "SignatureDoesNotMatch" => {
            "look at strandline.remote.store.secret.access.key or AWS_SECRET_ACCESS_KEY: the secret is not that of the key"
        }
        "InvalidAccessKeyId" => {
            "look at strandline.remote.store.access.key.id or AWS_ACCESS_KEY_ID: the store does not know this key"
        }
        "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => {
            "look at AWS_SESSION_TOKEN or the credential process: the session has expired"
        }
        "RequestTimeTooSkewed" | "RequestExpired" => {
            "look at the clock of this machine: it differs from the store's"
        }
        "AuthenticationRequired" => {
            "look at GOOGLE_APPLICATION_CREDENTIALS, or the service account of this machine: the store rejects the access token"
        }
        "AuthenticationFailed"
        | "InvalidAuthenticationInfo"
        | "NoAuthenticationInformation"
        | "KeyBasedAuthenticationNotPermitted" => {
            "look at strandline.remote.store.secret.access.key or the AZURE_ variables, and at the clock of this machine: the \
             storage account rejects the credentials"
        }
        "AuthorizationFailure" => {
            "look at strandline.remote.store.secret.access.key or the AZURE_ variables, and at the network rules of the storage \
             account"
        }
        "ContainerNotFound" | "InvalidResourceName" => {
            "look at strandline.remote.store.url: there is no such container"
        }
        "InvalidObjectState" | "BlobArchived" => {
            "look at the lifecycle rules of the bucket: an archived object cannot be read"
        }
        "NoSuchBucket" | "InvalidBucketName" | "AllAccessDisabled" => {
            "look at strandline.remote.store.url: there is no such bucket"
        }
        "BucketAlreadyExists" => {
            "look at strandline.remote.store.url: the bucket belongs to another account"
        }
        "AuthorizationHeaderMalformed"
        | "PermanentRedirect"
        | "TemporaryRedirect"
        | "IllegalLocationConstraintException"
        | "InvalidLocationConstraint" => {
            "look at strandline.remote.store.region: the bucket is in another region"
        }
        "BadDigest"
        | "CrcMismatch"
        | "Crc64Mismatch"
        | "XAmzContentSHA256Mismatch"
        | "XAmzContentChecksumMismatch" => "the bytes were corrupted in transit to the store",
        _ => return None,
    })
}

/// The permission that a call needs.
fn permission(service: Service, call: &str) -> Option<&'static str> {
    let (s3, google) = match call {
        "create bucket" => ("s3:CreateBucket", "storage.buckets.create"),
        "put object" => ("s3:PutObject", "storage.objects.create"),
        "create multipart upload" | "upload part" | "complete multipart upload" => {
            ("s3:PutObject", "storage.multipartUploads.create")
        }
        "get object" | "get object range" | "head object" => {
            ("s3:GetObject", "storage.objects.get")
        }
        "list objects" => ("s3:ListBucket", "storage.objects.list"),
        "delete object" => ("s3:DeleteObject", "storage.objects.delete"),
        "abort multipart upload" => ("s3:AbortMultipartUpload", "storage.multipartUploads.abort"),
        "list multipart uploads" => (
            "s3:ListBucketMultipartUploads",
            "storage.multipartUploads.list",
        ),
        _ => return None,
    };
    Some(match service {
        Service::S3 => s3,
        Service::Google => google,
        Service::Azure => "the role Storage Blob Data Contributor",
    })
}

/// Why a store forbids a call. Only a few codes, and a 403 without a code (of HEAD), mean that a permission lacks.
pub(super) fn forbidden(service: Service, call: &str, text: &str) -> String {
    let described = describe_text(text);
    let denied = match error_of_s3(text) {
        Some((code, _)) => matches!(
            code,
            "AccessDenied"
                | "AllAccessDisabled"
                | "AccountProblem"
                | "AuthorizationPermissionMismatch"
        ),
        None => !is_web_page(text),
    };
    match permission(service, call) {
        Some(permission) if denied => {
            format!("the credentials do not have {permission}: {described}")
        }
        _ => described,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_settings_of_a_store_whose_id_begins_like_a_setting() {
        let text = |infix: &str| {
            format!(
                "strandline.remote.store.{infix}url: look at strandline.remote.store.{infix}region. Set strandline.remote.store.adopt"
            )
        };
        for id in ["archive", "region2", "region", "url"] {
            let own = text(&format!("{id}."));
            assert_eq!(with_store_id(&text(""), id), own);
            assert_eq!(with_store_id(&own, id), own);
        }
    }

    #[test]
    fn a_body_is_one_line_that_is_cut_whatever_it_holds() {
        let body = format!(
            "first\r\nERROR forged line\n\u{1b}[31mred\u{0}{}",
            "x".repeat(100_000)
        );
        for line in [one_line(&body), describe_text(&body)] {
            assert!(!line.contains(['\n', '\r', '\u{1b}', '\u{0}']), "{line}");
            assert!(line.chars().count() <= MAX_CHARS + 20, "{line}");
        }
        assert_eq!(one_line("  a \n\n b\t"), "a b");
        assert_eq!(one_line(""), "");
    }

    #[test]
    fn a_store_that_does_not_respond_and_missing_credentials_name_where_to_look() {
        for (text, names) in [
            (
                "Generic S3 error: Error performing PUT http://127.0.0.1:1/b/p in 582ms, after 3 retries - HTTP error: error \
                 sending request",
                "strandline.remote.store.endpoint",
            ),
            (
                "Generic GCS error: Error performing token request: <Error><Code>Denied</Code></Error>",
                "GOOGLE_APPLICATION_CREDENTIALS",
            ),
            (
                "Generic S3 credentials error: the credential provider was not enabled",
                "AWS_ACCESS_KEY_ID",
            ),
        ] {
            let description = describe_text(text);
            assert!(
                description.contains(names) && !description.contains("Generic"),
                "{description}"
            );
        }
        assert_eq!(describe_text("something else"), "something else");
    }

    #[test]
    fn only_an_error_that_a_retry_may_fix_is_transient() {
        for (text, transient, denied) in [
            ("HTTP error: error sending request", true, false),
            (
                "status code: 503 Service Unavailable: <Error><Code>ServerBusy</Code>",
                true,
                false,
            ),
            ("status code: 429 Too Many Requests", true, false),
            (
                "status code: 400 Bad Request: <Error><Code>RequestTimeout</Code>",
                true,
                false,
            ),
            (
                "status code: 400 Bad Request: <Error><Code>InvalidResourceName</Code>",
                false,
                false,
            ),
            ("list request: status code: 403 Forbidden", false, true),
            ("list request: status code: 404 Not Found", false, false),
            (
                "Error performing token request: status code: 410 Gone",
                true,
                false,
            ),
            (
                "Error performing token request: status code: 401 Unauthorized",
                false,
                false,
            ),
        ] {
            let error = crate::store::transport::failure(text);
            assert_eq!(
                (is_transient(&error), is_forbidden(&error)),
                (transient, denied),
                "{text}"
            );
        }
    }

    #[test]
    fn an_error_of_s3_names_where_to_look() {
        let page = |code: &str| {
            format!(
                "non-2xx 403: <?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>m</Message></Error>"
            )
        };
        for (code, names) in [
            ("SignatureDoesNotMatch", "secret.access.key"),
            ("InvalidAccessKeyId", "access.key.id"),
            ("RequestTimeTooSkewed", "clock of this machine"),
            ("NoSuchBucket", "no such bucket"),
            ("AuthorizationHeaderMalformed", "store.region"),
            ("ExpiredToken", "AWS_SESSION_TOKEN"),
            ("BadDigest", "corrupted in transit"),
            ("AuthenticationRequired", "GOOGLE_APPLICATION_CREDENTIALS"),
            ("AuthenticationFailed", "AZURE_"),
            ("ContainerNotFound", "store.url"),
            ("Crc64Mismatch", "corrupted in transit"),
        ] {
            let description = forbidden(Service::S3, "put object", &page(code));
            assert!(
                description.contains(names) && description.contains(code),
                "{description}"
            );
            assert!(!description.contains("do not have"), "{description}");
        }
        let description = forbidden(Service::S3, "put object", &page("AccessDenied"));
        assert!(
            description.contains("do not have s3:PutObject"),
            "{description}"
        );
        let description = forbidden(Service::Google, "list objects", &page("AccessDenied"));
        assert!(
            description.contains("do not have storage.objects.list"),
            "{description}"
        );
        let mismatch = page("AuthorizationPermissionMismatch");
        let description = forbidden(Service::Azure, "put object", &mismatch);
        assert!(
            description.contains("Storage Blob Data Contributor"),
            "{description}"
        );
        let description = forbidden(
            Service::S3,
            "head object",
            "Server returned non-2xx status code: 403: ",
        );
        assert!(
            description.contains("do not have s3:GetObject"),
            "{description}"
        );
        let description = forbidden(
            Service::S3,
            "put object",
            "403: <HTML><body>please log in</body></HTML>",
        );
        assert!(description.contains("is a web page"), "{description}");
        assert!(!description.contains("do not have"), "{description}");
    }

    #[test]
    fn the_error_of_a_further_store_names_that_stores_settings() {
        let reason = "strandline.remote.store.secret.access.key, strandline.remote.store.adopt";
        let error = crate::store::StoreError::Url(reason.into()).of_store("fast");
        assert_eq!(
            error.to_string(),
            "store fast: strandline.remote.store.fast.url: strandline.remote.store.fast.secret.access.key, strandline.remote.store.adopt"
        );
    }
}
