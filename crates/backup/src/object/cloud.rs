//! Connects to S3, Google Cloud Storage and Azure, in a build with the feature `cloud`.

use super::Object;

/// The URL schemes of object stores.
pub const SCHEMES: [&str; 6] = ["s3", "s3a", "gs", "az", "azure", "abfss"];

/// Returns the object at `url`. Does not access the network.
#[cfg(feature = "cloud")]
pub fn open(url: &str) -> Result<Object, String> {
    use std::sync::Arc;

    use object_store::{
        ObjectStoreScheme, aws::AmazonS3Builder, azure::MicrosoftAzureBuilder, gcp::GoogleCloudStorageBuilder,
    };

    fn shared(store: impl super::Store) -> Arc<dyn super::Store> {
        Arc::new(store)
    }

    // The TLS library needs a default cryptography provider. An error means that one is already set.
    let _ = Arc::unwrap_or_clone(quorate_common::tls::provider()).install_default();
    let parsed = url.parse().map_err(|error| format!("not a URL: {error}"))?;
    let (scheme, path) = ObjectStoreScheme::parse(&parsed).map_err(|error| error.to_string())?;
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let store = match scheme {
        ObjectStoreScheme::AmazonS3 => settings(variables, vendor::AWS)
            .fold(AmazonS3Builder::new().with_url(url), |s3, (key, value)| s3.with_config(key, value))
            .build()
            .map(shared),
        ObjectStoreScheme::GoogleCloudStorage => settings(variables, vendor::GOOGLE)
            .fold(GoogleCloudStorageBuilder::new().with_url(url), |gs, (key, value)| {
                gs.with_config(key, value)
            })
            .build()
            .map(shared),
        ObjectStoreScheme::MicrosoftAzure => settings(variables, vendor::AZURE)
            .fold(MicrosoftAzureBuilder::new().with_url(url), |az, (key, value)| az.with_config(key, value))
            .build()
            .map(shared),
        _ => return Err("not the URL of an object store".to_owned()),
    };
    Ok(Object { store: store.map_err(|error| error.to_string())?, path })
}

/// Fails, because this build has no client for object stores.
#[cfg(not(feature = "cloud"))]
pub fn open(_: &str) -> Result<Object, String> {
    Err("this program was built without cloud storage. Build it with `--features cloud`, or use a local path \
         and copy the files"
        .to_owned())
}

/// How the names of each vendor's variables begin, in lower case.
#[cfg(any(feature = "cloud", test))]
mod vendor {
    pub const AWS: &[&str] = &["aws_"];
    pub const GOOGLE: &[&str] = &["google_"];
    /// Azure itself sets the last two, for a managed identity.
    pub const AZURE: &[&str] = &["azure_", "identity_endpoint", "msi_endpoint"];
}

/// Selects a vendor's settings from environment variables. `object_store` would also accept names such as
/// `ENDPOINT` and `TOKEN`, which may be meant for another program.
#[cfg(any(feature = "cloud", test))]
fn settings<Key: std::str::FromStr>(
    variables: impl Iterator<Item = (String, String)>,
    vendor: &[&str],
) -> impl Iterator<Item = (Key, String)> {
    variables.filter_map(move |(name, value)| {
        let name = name.to_ascii_lowercase();
        let key = vendor.iter().any(|prefix| name.starts_with(prefix)).then(|| name.parse().ok())??;
        Some((key, value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unrelated_variables_do_not_configure_a_store() {
        let names =
            "AWS_REGION REGION ENDPOINT TOKEN PROXY_URL GOOGLE_BUCKET AZURE_CLIENT_ID IDENTITY_ENDPOINT";
        let selected = |vendor| {
            let variables = names.split(' ').map(|name| (name.to_owned(), String::new()));
            settings(variables, vendor).map(|(key, _)| key).collect::<Vec<String>>()
        };
        assert_eq!(selected(vendor::AWS), ["aws_region"]);
        assert_eq!(selected(vendor::GOOGLE), ["google_bucket"]);
        assert_eq!(selected(vendor::AZURE), ["azure_client_id", "identity_endpoint"]);
    }
}
