//! The rules for a store's address and credentials. Pure.
//!
//! A client of `object_store` takes them unchecked. If one of them cannot be part of a URL or of an HTTP header, the client ends the
//! process at its first request. So each value is checked before, wherever it comes from: properties, the environment, a
//! credential process, a token service.

use strandline_types::redact_url;
use thiserror::Error;
use url::Url;

/// A value that no client of a store can use. No variant has a secret.
#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum AddressError {
    #[error("{0}: {1}")]
    Endpoint(String, EndpointError),
    #[error("{0}: must be a host, or a host and a port")]
    Host(String),
    #[error("{0}: {1}")]
    HostPart(String, url::ParseError),
    #[error("{0}: a region has letters, digits and - only")]
    Region(String),
    #[error("{0}: a bucket has letters, digits, -, . and _ only")]
    Bucket(String),
    #[error("has a character that no HTTP header may have, or is empty")]
    HeaderValue,
    #[error("the name of a storage account has letters and digits only")]
    Account,
    #[error("the key of a storage account is Base64, and this value is not")]
    AccountKey,
    #[error("the account key is not Base64")]
    ReferencedAccountKey,
    #[error("{0}: a tenant is a UUID or a domain name")]
    Tenant(String),
    #[error("must have the form Name=value;Name=value")]
    ConnectionString,
}

#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum EndpointError {
    #[error("must begin with http:// or https://")]
    Scheme,
    #[error("has a character that no URL may have")]
    Character,
    #[error(transparent)]
    Syntax(url::ParseError),
    #[error("must end with the host, its port or a path")]
    QueryOrFragment,
    #[error("has a login with a slash")]
    SlashInLogin,
}

/// One of the checks of this module.
pub(crate) type Check = fn(&str) -> Result<(), AddressError>;

/// `http://host:port` or `https://host`.
pub fn check_endpoint(endpoint: &str) -> Result<(), AddressError> {
    let reject = |error| Err(AddressError::Endpoint(redact_url(endpoint), error));
    if !["http://", "https://"]
        .iter()
        .any(|s| endpoint.starts_with(s))
    {
        return reject(EndpointError::Scheme);
    }
    let legal = |c: char| c.is_ascii_graphic() && !"<>`\"\\".contains(c);
    if !endpoint.chars().all(legal) {
        return reject(EndpointError::Character);
    }
    match Url::parse(endpoint) {
        Err(error) => reject(EndpointError::Syntax(error)),
        Ok(url) if url.query().is_some() || url.fragment().is_some() => {
            reject(EndpointError::QueryOrFragment)
        }
        Ok(url) if url.port().is_some() && url.path().contains('@') => {
            reject(EndpointError::SlashInLogin)
        }
        Ok(_) => Ok(()),
    }
}

/// No client sends the login of an HTTP URL, but each would repeat it in errors. Other text stays as it is.
pub(crate) fn without_login(text: &str) -> String {
    let stripped = text
        .split_once("://")
        .filter(|(scheme, _)| matches!(*scheme, "http" | "https"))
        .and_then(|(scheme, rest)| {
            let (login, place) = rest.rsplit_once('@')?;
            (!login.contains('/')).then(|| format!("{scheme}://{place}"))
        });
    stripped.unwrap_or_else(|| text.to_owned())
}

/// `host` or `host:port`.
pub fn check_host(host: &str) -> Result<(), AddressError> {
    let is_valid = !host.contains('/') && check_endpoint(&format!("http://{host}")).is_ok();
    if !is_valid {
        return Err(AddressError::Host(host.into()));
    }
    Ok(())
}

/// The name of an Azure storage account, which is part of a host's name and of the signature.
pub fn check_account(account: &str) -> Result<(), AddressError> {
    if account.is_empty() || !account.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Err(AddressError::Account);
    }
    Ok(())
}

/// `eu-central-1`: a part of a host's name and of the signature.
pub fn check_region(region: &str) -> Result<(), AddressError> {
    let legal = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if region.is_empty() || !region.chars().all(legal) {
        return Err(AddressError::Region(region.into()));
    }
    host_is_possible(region)
}

/// A bucket's name, in S3's rules of today and of before.
pub fn check_bucket(bucket: &str) -> Result<(), AddressError> {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    if bucket.is_empty() || !bucket.chars().all(legal) {
        return Err(AddressError::Bucket(bucket.into()));
    }
    host_is_possible(bucket)
}

/// Checks an access key's id or a session's token, which stand in a header. The error does not repeat the value.
pub fn check_header_value(value: &str) -> Result<(), AddressError> {
    if value.is_empty() || !value.chars().all(|c| c.is_ascii_graphic()) {
        return Err(AddressError::HeaderValue);
    }
    Ok(())
}

/// The name becomes a part of `https://bucket.s3.region.amazonaws.com`.
fn host_is_possible(part: &str) -> Result<(), AddressError> {
    let url = format!("https://{part}.s3.{part}.amazonaws.com/");
    Url::parse(&url)
        .map(|_| ())
        .map_err(|error| AddressError::HostPart(part.into(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_url_with_a_host() {
        for good in [
            "http://localhost:9000",
            "https://s3.example.com",
            "https://s3.example.com/path/",
            "http://[::1]:9000",
            "http://10.0.0.1",
        ] {
            assert_eq!(check_endpoint(good), Ok(()), "{good}");
        }
        for bad in [
            "",
            "localhost:9000",
            "localhost",
            "//localhost:9000",
            "http:localhost:9000",
            "ftp://localhost",
            "HTTP//localhost",
            "http://",
            "http:// host",
            "http://host:99999",
            "http://host:port",
            "http://256.256.256.256",
            "http://[::1",
            "http://höst",
            "http://host/?x=1",
            "http://host/#x",
            "http://host/<x>",
            "http://a\u{0}b",
            "http://xn--\u{7f}",
        ] {
            assert!(check_endpoint(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn names_and_keys_fit_into_hosts_and_headers() {
        for good in ["eu-central-1", "us-east-1", "minio"] {
            assert_eq!(check_region(good), Ok(()));
        }
        for bad in ["", "eu central", "eu/1", "ü", "a.b", "xn--a"] {
            assert!(check_region(bad).is_err(), "{bad}");
        }
        for good in ["logs", "my.bucket-1", "Old_Bucket"] {
            assert_eq!(check_bucket(good), Ok(()));
        }
        for bad in ["", "a b", "bücket", "a#b", "a?b", "a@b", "a:b"] {
            assert!(check_bucket(bad).is_err(), "{bad}");
        }
        assert_eq!(check_host("127.0.0.1:8080"), Ok(()));
        for bad in ["", "http://host", "a b", "host:port"] {
            assert!(check_host(bad).is_err(), "{bad}");
        }
        assert_eq!(check_header_value("AKIAIOSFODNN7EXAMPLE"), Ok(()));
        for bad in ["", "schlüssel", "a\nb", "a b\u{7f}"] {
            assert!(check_header_value(bad).is_err(), "{bad}");
        }
    }
}
