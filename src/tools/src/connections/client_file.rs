//! The checks of a client file that a connection refers to.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use strandline_security::jaas::JAAS_LOCATION;
use strandline_security::references::has_reference;

use crate::failure::Failure;
use crate::librdkafka;
use crate::properties::Properties;

const SECRET_ENDS: [&str; 4] = [".password", ".secret", ".passphrase", "keystore.key"];

/// The warnings about a client file. References stay unresolved: they may exist only when a command runs.
#[doc(hidden)]
pub fn review_client_file(path: &Path) -> Result<Vec<String>, Failure> {
    let shown = path.display();
    // Later commands could not read a pipe again.
    if path.metadata().is_ok_and(|file| !file.is_file()) {
        return Err(Failure::stderr(format!("{shown}: not a regular file")));
    }
    let properties = Properties::preview(path)?;
    let mut warnings = Vec::from_iter(librdkafka::explain(&properties));
    let is_open = (path.metadata()).is_ok_and(|file| file.permissions().mode() & 0o044 != 0);
    if is_open && properties.iter().any(|(key, value)| is_secret(key, value)) {
        warnings.push(format!(
            "{shown} has a password or a key, and other users can read the file: run chmod 600 {shown}"
        ));
    }
    for (key, value) in properties.iter() {
        let is_path = key.ends_with("store.location") || key == JAAS_LOCATION;
        if is_path && !value.is_empty() && !value.starts_with(['/', '$']) {
            warnings.push(format!(
                "{shown}: {key} is a relative path, so the connection works in only one directory"
            ));
        }
    }
    Ok(warnings)
}

fn is_secret(key: &str, value: &str) -> bool {
    if key == "sasl.jaas.config" {
        // The user may be a reference while the password is not.
        let value = value.to_lowercase();
        return ["password", "secret"].iter().any(|option| {
            let rests = value.split(option).skip(1);
            let mut values = rests.filter_map(|rest| rest.trim_start().strip_prefix('='));
            values.any(|value| !value.trim_start_matches([' ', '"', '\'']).starts_with("${"))
        });
    }
    SECRET_ENDS.iter().any(|end| key.ends_with(end)) && !value.is_empty() && !has_reference(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_is_no_secret() {
        let jaas = |options| is_secret("sasl.jaas.config", options);
        assert!(jaas(r#"M required username="${env:U}" password = "p";"#));
        assert!(jaas(r#"M required clientSecret="p";"#));
        assert!(!jaas(
            r#"M required password="${file:/a/password:password}";"#
        ));
        assert!(is_secret("ssl.key.password", "p"));
        assert!(!is_secret("ssl.key.password", "${env:P}"));
        assert!(!is_secret("client.id", "password"));
    }
}
