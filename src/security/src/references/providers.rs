//! Config providers by the names that `config.providers` gives them, beside the built-in names.
//!
//! An error never quotes the text around a reference, which may hold passwords.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use regex::Regex;
use strandline_types::parse_properties;

use super::aws;
use crate::files::read_limited;
use crate::tls::Properties;

const KEY: &str = "config.providers";
/// Longer text is not a provider's name, and is not shown.
const MAX_NAME_BYTES: usize = 40;

#[derive(Clone, Copy, Debug)]
enum Kind {
    File,
    Directory,
    Environment,
    SecretsManager,
}

impl Kind {
    fn built_in(name: &str) -> Option<Self> {
        match name {
            "file" => Some(Self::File),
            "dir" | "directory" => Some(Self::Directory),
            "env" => Some(Self::Environment),
            "aws-sm" => Some(Self::SecretsManager),
            _ => None,
        }
    }

    fn of_class(class: &str) -> Option<Self> {
        match class.strip_prefix("org.apache.kafka.common.config.provider.") {
            Some("FileConfigProvider") => Some(Self::File),
            Some("DirectoryConfigProvider") => Some(Self::Directory),
            Some("EnvVarConfigProvider") => Some(Self::Environment),
            _ => (class == "io.strimzi.kafka.EnvVarConfigProvider").then_some(Self::Environment),
        }
    }
}

pub(super) fn is_built_in(name: &str) -> bool {
    Kind::built_in(name).is_some()
}

#[derive(Clone, Debug, Default)]
struct Provider {
    /// `None`: a Java class that is not built in.
    kind: Option<Kind>,
    /// `allowed.paths` (KIP-993); empty allows every path.
    allowed_paths: Vec<PathBuf>,
    /// `allowlist.pattern` (KIP-887)
    allowed_variables: Option<Regex>,
}

/// The providers of one properties file.
#[derive(Clone, Debug, Default)]
pub struct Providers(BTreeMap<String, Provider>);

impl Providers {
    /// Reads `config.providers` and the keys below it.
    pub fn from_properties(properties: Properties<'_>) -> Result<Self, String> {
        let mut providers = BTreeMap::new();
        for name in items(&properties(KEY).unwrap_or_default()) {
            let own = |key: &str| properties(&format!("{KEY}.{name}.{key}"));
            let pattern = own("param.allowlist.pattern");
            let pattern = pattern.map(|pattern| Regex::new(&format!("^(?:{pattern})$")));
            let paths = own("param.allowed.paths").unwrap_or_default();
            let provider = Provider {
                kind: match own("class") {
                    Some(class) => Kind::of_class(class.trim()),
                    None => Kind::built_in(name),
                },
                allowed_paths: items(&paths).map(PathBuf::from).collect(),
                allowed_variables: pattern.transpose().map_err(|_| {
                    format!("the allowlist.pattern of {name} is not a regular expression")
                })?,
            };
            providers.insert(name.to_owned(), provider);
        }
        Ok(Self(providers))
    }

    /// Whether a key configures one of these providers and has an effect.
    pub fn is_configured_by(&self, key: &str) -> bool {
        let rest = key.strip_prefix("config.providers.");
        self.0.iter().any(|(name, provider)| {
            let own = rest.and_then(|rest| rest.strip_prefix(name.as_str()));
            matches!(
                (provider.kind, own),
                (Some(_), Some(".class"))
                    | (
                        Some(Kind::File | Kind::Directory),
                        Some(".param.allowed.paths")
                    )
                    | (Some(Kind::Environment), Some(".param.allowlist.pattern"))
            )
        })
    }

    /// Puts the value of every reference in its place. Takes as long as reading a file, or asking AWS.
    pub fn resolve(&self, value: &str) -> Result<String, String> {
        let mut out = String::new();
        let mut rest = value;
        while let Some((before, begun)) = rest.split_once("${") {
            let (reference, behind) = begun.split_once('}').ok_or("a reference has no end: }")?;
            out.push_str(before);
            out.push_str(&self.look_up(reference)?);
            rest = behind;
        }
        out.push_str(rest);
        Ok(out)
    }

    fn look_up(&self, reference: &str) -> Result<String, String> {
        let is_name = |name: &str| {
            let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            name.len() <= MAX_NAME_BYTES && name.chars().all(is_legal)
        };
        let parts = reference.split_once(':').filter(|(name, _)| is_name(name));
        let (name, place) = parts.ok_or("a reference does not have the form ${provider:key}")?;
        let built_in = Kind::built_in(name).map(|kind| Provider {
            kind: Some(kind),
            ..Provider::default()
        });
        let provider = self.0.get(name).or(built_in.as_ref()).ok_or_else(|| {
            format!("{name} is not in {KEY}, and not one of file, env, dir, aws-sm")
        })?;
        let kind = provider.kind.ok_or_else(|| {
            format!("{KEY}.{name}.class must be Kafka's FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider")
        })?;
        provider.read(kind, place).map_err(|reason| {
            // Without its own closing brace, a reference extends into the next options.
            if place.contains(['"', '\'', ';', '{', '\n'])
                || place.contains(' ') && place.contains('=')
            {
                format!("a reference to the provider {name} has no end: }}")
            } else {
                format!("${{{reference}}}: {reason}")
            }
        })
    }
}

impl Provider {
    fn read(&self, kind: Kind, place: &str) -> Result<String, String> {
        match kind {
            Kind::Environment => {
                let name = place.strip_prefix(':').unwrap_or(place);
                let allowed = self.allowed_variables.as_ref();
                if allowed.is_some_and(|pattern| !pattern.is_match(name)) {
                    return Err("the variable does not match allowlist.pattern".into());
                }
                std::env::var(name).map_err(|_| "environment variable not found".into())
            }
            Kind::Directory => {
                let (directory, name) = place.rsplit_once(':').ok_or("expected DIRECTORY:FILE")?;
                self.text(&Path::new(directory).join(name))
            }
            Kind::File => {
                let Some((path, key)) = place.rsplit_once(':') else {
                    return self.text(Path::new(place));
                };
                let entries = parse_properties(&self.bytes(Path::new(path))?);
                let mut entries = entries.map_err(|e| e.to_string())?.into_iter();
                let last = entries.rfind(|(known, _)| known == key);
                let value = last.map(|(_, value)| value);
                value.ok_or_else(|| format!("the file has no {key}"))
            }
            Kind::SecretsManager => aws::look_up(place),
        }
    }

    fn text(&self, path: &Path) -> Result<String, String> {
        let text = String::from_utf8(self.bytes(path)?).map_err(|_| "the file is not UTF-8")?;
        Ok(text.trim_start_matches('\u{feff}').trim_end().to_owned())
    }

    fn bytes(&self, path: &Path) -> Result<Vec<u8>, String> {
        if !self.allowed_paths.is_empty() {
            let real = path.canonicalize().map_err(|e| e.to_string())?;
            let mut allowed = self
                .allowed_paths
                .iter()
                .flat_map(|path| path.canonicalize());
            if !allowed.any(|allowed| real.starts_with(allowed)) {
                return Err("the file is outside of allowed.paths".into());
            }
        }
        read_limited(path)
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn providers(class: &str, parameter: (&str, &str)) -> Providers {
        let read = Providers::from_properties(&|key| match key.strip_prefix(KEY)? {
            "" => Some("own".into()),
            ".own.class" => Some(format!("org.apache.kafka.common.config.provider.{class}")),
            key => (key.strip_prefix(".own.param.")? == parameter.0).then(|| parameter.1.into()),
        });
        read.unwrap()
    }

    #[test]
    fn a_named_provider_reads_the_last_line_of_a_key_within_its_allowed_paths() {
        let root = tempfile::tempdir().unwrap();
        let inside = root.path().join("inside");
        std::fs::create_dir(&inside).unwrap();
        std::fs::write(inside.join("f"), "key=old\nkey=new\n").unwrap();
        std::fs::write(root.path().join("f"), "key=outside\n").unwrap();
        let inside = inside.to_str().unwrap();
        let files = providers("FileConfigProvider", ("allowed.paths", inside));
        assert_eq!(
            files.resolve(&format!("${{own:{inside}/f:key}}")).unwrap(),
            "new"
        );
        let error = files
            .resolve(&format!("${{own:{inside}/../f:key}}"))
            .unwrap_err();
        assert!(error.contains("allowed.paths"), "{error}");
    }

    #[test]
    fn an_allow_list_limits_the_variables() {
        let variables = providers("EnvVarConfigProvider", ("allowlist.pattern", "PA.H"));
        assert_eq!(
            variables.resolve("${own:PATH}").ok(),
            std::env::var("PATH").ok()
        );
        assert!(
            variables
                .resolve("${own:HOME}")
                .unwrap_err()
                .contains("allowlist")
        );
        let unknown = providers("VaultProvider", ("", ""));
        assert!(
            unknown
                .resolve("${own:a}")
                .unwrap_err()
                .contains("own.class")
        );
    }

    #[test]
    fn an_error_shows_no_password() {
        for value in [
            r#"M required user_a="${file:/none:a" user_b="hunter2" user_c="${env:C}";"#,
            "M required user_a=${env:A user_b=hunter2 user_c=${env:C};",
            r#"M required user_a="x${" user_b="hunter2:}";"#,
            "a${hunter2}",
        ] {
            let error = Providers::default().resolve(value).unwrap_err();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
