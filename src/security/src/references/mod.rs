//! Values that stand elsewhere (KIP-297): `${file:/run/secrets/kafka:password}`, `${env:PASSWORD}`, `${dir:/run/secrets:password}`,
//! `${aws-sm:kafka/admin}`.

mod aws;
mod providers;

pub use providers::Providers;

/// The value behind a text that is a reference as a whole; any other text is its own value. For passwords, which may have any
/// characters.
pub fn resolve_whole(value: &str) -> Result<String, String> {
    let inner = value.strip_prefix("${").and_then(|v| v.strip_suffix('}'));
    let provider = inner.and_then(|inner| inner.split_once(':'));
    if provider.is_some_and(|(name, _)| providers::is_built_in(name)) {
        resolve(value)
    } else {
        Ok(value.to_owned())
    }
}

/// [`Providers::resolve`] with the built-in providers.
pub fn resolve(value: &str) -> Result<String, String> {
    Providers::default().resolve(value)
}

/// Whether a text contains something that Kafka would read as a reference: `${provider:…}`.
pub fn has_reference(value: &str) -> bool {
    value.split("${").skip(1).any(|begun| {
        let inner = begun.split_once('}');
        inner.is_some_and(|(inner, _)| inner.contains(':'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_look_like_half_a_reference() {
        for password in ["${", "a${env:PATH}", "${vault:x}", "$}", "${env}"] {
            assert_eq!(resolve_whole(password), Ok(password.to_owned()));
        }
        assert_ne!(resolve_whole("${env:PATH}"), Ok("${env:PATH}".to_owned()));
    }

    #[test]
    fn references_are_replaced_and_a_missing_one_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secrets");
        std::fs::write(&path, "password=a b\nother=x\n").unwrap();
        let at = path.display();
        let of = |value: &str| resolve(value);
        assert_eq!(
            of(&format!("user ${{file:{at}:password}}!")),
            Ok("user a b!".into())
        );
        let dir = directory.path().display();
        assert_eq!(
            of(&format!("${{dir:{dir}:secrets}}")),
            Ok("password=a b\nother=x".into())
        );
        assert_eq!(of("plain $x {y}"), Ok("plain $x {y}".into()));
        for wrong in [
            "${file:/none}",
            "${env:NO_SUCH_VARIABLE_HERE}",
            "${vault:x}",
            "${file",
        ] {
            let error = resolve(wrong).unwrap_err();
            assert!(!error.is_empty(), "{wrong}");
        }
    }
}
