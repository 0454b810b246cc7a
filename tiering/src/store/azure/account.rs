//! Finds the storage account, its endpoint and the source of credentials. Sends no request.
//!
//! Properties come first, then the variables of `object_store`, those of the Azure CLI, and the
//! connection string.

use object_store::azure::{AzureAccessKey, AzureConfigKey as Key, MicrosoftAzureBuilder};
use url::Url;

use crate::address::{AddressError, Check, without_login};
use crate::address::{check_account, check_bucket, check_endpoint, check_header_value};
use crate::store::environment::{Environment, check_value, is_true};
use crate::store::{RemoteStoreConfig, StoreError};

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";
const ACCOUNT_PROPERTY: &str = "strandline.remote.store.access.key.id";
/// The account and the address of an Azurite with its default settings.
const EMULATOR_ACCOUNT: &str = "devstoreaccount1";
const EMULATOR_ADDRESS: &str = "http://127.0.0.1:10000";

pub(super) struct Account {
    pub name: String,
    /// Without a slash at the end.
    pub endpoint: String,
    /// Builds a client that has the credentials.
    pub builder: MicrosoftAzureBuilder,
}

impl Account {
    pub(super) fn find(
        config: &RemoteStoreConfig,
        environment: &Environment,
    ) -> Result<Self, StoreError> {
        let mut builder = MicrosoftAzureBuilder::new();
        for (key, value) in options(config, environment)? {
            builder = builder.with_config(key, value);
        }
        check_options(&builder, environment)?;
        let mut name = builder.get_config_value(&Key::AccountName);
        let mut endpoint = builder.get_config_value(&Key::Endpoint);
        if is_true(builder.get_config_value(&Key::UseEmulator)) {
            let name = name.get_or_insert_with(|| EMULATOR_ACCOUNT.to_owned());
            let address = environment.get("AZURITE_BLOB_STORAGE_URL");
            let address = address.unwrap_or(EMULATOR_ADDRESS).trim_end_matches('/');
            endpoint.get_or_insert_with(|| format!("{address}/{name}"));
        }
        let name = name.or_else(|| account_in(endpoint.as_deref()?));
        let name = name.ok_or_else(|| StoreError::Property {
            property: "AZURE_STORAGE_ACCOUNT_NAME",
            reason: format!(
                "{} needs a storage account: set this variable, strandline.remote.store.endpoint or {ACCOUNT_PROPERTY}",
                config.url
            ),
        })?;
        let endpoint = endpoint.unwrap_or_else(|| format!("https://{name}.blob.core.windows.net"));
        let endpoint = without_login(endpoint.trim_end_matches('/'));
        let builder = builder
            .with_account(name.clone())
            .with_endpoint(endpoint.clone());
        Ok(Self {
            name,
            endpoint,
            builder,
        })
    }
}

/// All options; a later one replaces an earlier one.
fn options(
    config: &RemoteStoreConfig,
    environment: &Environment,
) -> Result<Vec<(Key, String)>, StoreError> {
    let mut options = Vec::new();
    if let (Some(text), None) = (environment.get(CONNECTION_STRING), &config.access_key_id) {
        options = parse_connection_string(text).map_err(|error| StoreError::Property {
            property: CONNECTION_STRING,
            reason: error.to_string(),
        })?;
    }
    for (key, name) in [
        (Key::AccountName, "AZURE_STORAGE_ACCOUNT"),
        (Key::AccessKey, "AZURE_STORAGE_KEY"),
        (Key::MsiEndpoint, "IDENTITY_ENDPOINT"),
    ] {
        options.extend(environment.get(name).map(|value| (key, value.to_owned())));
    }
    for (key, value) in environment.options("AZURE_") {
        match key {
            // Microsoft Fabric is not supported.
            Key::FabricTokenServiceUrl => {}
            // AKS sets the variable with a slash at the end, and `object_store` adds another.
            Key::AuthorityHost => options.push((key, value.trim_end_matches('/').to_owned())),
            _ => options.push((key, value.to_owned())),
        }
    }
    if let (Some(name), Some(key)) = (&config.access_key_id, &config.secret_access_key) {
        check_value(ACCOUNT_PROPERTY, Some(name), check_account)?;
        let property = "strandline.remote.store.secret.access.key";
        check_value(property, Some(key.expose()), check_key)?;
        options.push((Key::AccountName, name.clone()));
        options.push((Key::AccessKey, key.expose().to_owned()));
        options.push((Key::CredentialType, "access_key".to_owned()));
    }
    options.extend(config.endpoint.clone().map(|url| (Key::Endpoint, url)));
    Ok(options)
}

/// `object_store` panics on a value that cannot be part of a URL or of a header.
fn check_options(
    builder: &MicrosoftAzureBuilder,
    environment: &Environment,
) -> Result<(), StoreError> {
    let checks: [(Key, &'static str, Check); 7] = [
        (
            Key::AccountName,
            "AZURE_STORAGE_ACCOUNT_NAME",
            check_account,
        ),
        (Key::AccessKey, "AZURE_STORAGE_ACCOUNT_KEY", check_key),
        (Key::Endpoint, "AZURE_STORAGE_ENDPOINT", check_endpoint),
        (Key::Token, "AZURE_STORAGE_TOKEN", check_header_value),
        (Key::AuthorityHost, "AZURE_AUTHORITY_HOST", check_endpoint),
        (Key::AuthorityId, "AZURE_TENANT_ID", check_tenant),
        (Key::MsiEndpoint, "IDENTITY_ENDPOINT", check_endpoint),
    ];
    for (key, name, check) in checks {
        check_value(name, builder.get_config_value(&key).as_deref(), check)?;
    }
    environment.check("IDENTITY_HEADER", check_header_value)?;
    environment.check("AZURITE_BLOB_STORAGE_URL", check_endpoint)
}

fn check_key(key: &str) -> Result<(), AddressError> {
    let decoded = AzureAccessKey::try_new(key).map(drop);
    decoded.map_err(|_| AddressError::AccountKey)
}

/// A tenant is a UUID or a domain name, and so has the characters of a bucket's name.
fn check_tenant(tenant: &str) -> Result<(), AddressError> {
    check_bucket(tenant).map_err(|_| AddressError::Tenant(tenant.into()))
}

/// The account of `http://host/account` or of `https://account.blob.core.windows.net`.
fn account_in(endpoint: &str) -> Option<String> {
    let url = Url::parse(endpoint).ok()?;
    let in_path = url.path_segments()?.next().filter(|name| !name.is_empty());
    let name = in_path.or_else(|| url.domain()?.split('.').next())?;
    check_account(name).ok().map(|()| name.to_owned())
}

/// Reads `Name=value;…`. An error repeats nothing of the text, which holds a secret.
fn parse_connection_string(text: &str) -> Result<Vec<(Key, String)>, AddressError> {
    let settings = text.split(';').map(str::trim).filter(|s| !s.is_empty());
    let settings: Option<Vec<_>> = settings.map(|setting| setting.split_once('=')).collect();
    let settings = settings.ok_or(AddressError::ConnectionString)?;
    let get = |wanted: &str| {
        let mut settings = settings.iter();
        let found = settings.find(|(name, _)| name.eq_ignore_ascii_case(wanted));
        found.map(|(_, value)| *value)
    };
    let mut options = Vec::new();
    if let Some(account) = get("AccountName") {
        let scheme = get("DefaultEndpointsProtocol").unwrap_or("https");
        let suffix = get("EndpointSuffix").unwrap_or("core.windows.net");
        options.push((Key::Endpoint, format!("{scheme}://{account}.blob.{suffix}")));
    }
    for (key, name) in [
        (Key::AccountName, "AccountName"),
        (Key::AccessKey, "AccountKey"),
        (Key::SasKey, "SharedAccessSignature"),
        (Key::Endpoint, "BlobEndpoint"),
        (Key::UseEmulator, "UseDevelopmentStorage"),
    ] {
        options.extend(get(name).map(|value| (key, value.to_owned())));
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use strandline_types::Secret;

    use super::*;
    use crate::store::tests::config;

    fn find(variables: &[(&str, &str)]) -> Result<Account, StoreError> {
        Account::find(&config("az://container"), &Environment::of(variables))
    }

    #[test]
    fn the_account_and_its_endpoint_are_found_in_each_usual_variable() {
        let public = "https://logs.blob.core.windows.net";
        let emulator = "http://127.0.0.1:10000/devstoreaccount1";
        for (variable, name, endpoint) in [
            (("AZURE_STORAGE_ACCOUNT_NAME", "logs"), "logs", public),
            (("AZURE_STORAGE_ACCOUNT", "logs"), "logs", public),
            (("AZURE_STORAGE_ENDPOINT", public), "logs", public),
            (
                ("AZURE_STORAGE_ENDPOINT", "http://h:1/logs/"),
                "logs",
                "http://h:1/logs",
            ),
            (
                ("AZURE_STORAGE_USE_EMULATOR", "true"),
                EMULATOR_ACCOUNT,
                emulator,
            ),
            (
                (CONNECTION_STRING, "UseDevelopmentStorage=true"),
                EMULATOR_ACCOUNT,
                emulator,
            ),
            (
                (CONNECTION_STRING, "AccountName=logs;AccountKey=a2V5cw==;"),
                "logs",
                public,
            ),
            (
                (
                    CONNECTION_STRING,
                    "AccountName=logs;EndpointSuffix=core.chinacloudapi.cn",
                ),
                "logs",
                "https://logs.blob.core.chinacloudapi.cn",
            ),
            (
                (
                    CONNECTION_STRING,
                    "BlobEndpoint=https://logs.example/;SharedAccessSignature=a=b",
                ),
                "logs",
                "https://logs.example",
            ),
        ] {
            let account = find(&[variable]).unwrap();
            assert_eq!((&*account.name, &*account.endpoint), (name, endpoint));
        }
    }

    #[test]
    fn properties_replace_the_environment() {
        let mut config = config("az://container");
        config.access_key_id = Some("own".into());
        config.secret_access_key = Some(Secret::new("b3du"));
        let environment = Environment::of(&[
            (CONNECTION_STRING, "AccountName=other;AccountKey=b3RoZXI="),
            ("AZURE_STORAGE_TOKEN", "token"),
        ]);
        let account = Account::find(&config, &environment).unwrap();
        assert_eq!(account.endpoint, "https://own.blob.core.windows.net");
        let option = |key| account.builder.get_config_value(&key).unwrap();
        assert_eq!(option(Key::AccessKey), "b3du");
        assert_eq!(option(Key::CredentialType), "access_key");
    }

    #[test]
    fn an_invalid_variable_is_an_error_with_its_name_and_without_a_secret() {
        let error = find(&[]).err().unwrap().to_string();
        assert!(error.contains("needs a storage account"), "{error}");
        for (name, value) in [
            ("AZURE_STORAGE_ACCOUNT_NAME", "my account"),
            ("AZURE_STORAGE_ACCOUNT_KEY", "secret!"),
            ("AZURE_STORAGE_ENDPOINT", "localhost:10000"),
            ("AZURE_STORAGE_TOKEN", "secret\n"),
            ("AZURE_AUTHORITY_HOST", "login.example"),
            ("AZURE_TENANT_ID", "a b"),
            ("IDENTITY_ENDPOINT", "http://"),
            ("IDENTITY_HEADER", "secret\n"),
            (CONNECTION_STRING, "secret"),
        ] {
            let error = find(&[(name, value)]).err().unwrap().to_string();
            assert!(error.starts_with(name), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
