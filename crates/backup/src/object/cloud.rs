//! Connects to S3, Google Cloud Storage and Azure, in a build with the feature `cloud`.

#[cfg(feature = "cloud")]
use super::{Ignored, Object};

/// The timeout for uploading one part, in which a link of 28 KiB per second carries 16 MiB. Other requests keep
/// the 30 s of `object_store`.
#[cfg(feature = "cloud")]
const UPLOAD_TIME_MAX: std::time::Duration = std::time::Duration::from_secs(600);

/// Returns the object at `url`. Does not access the network.
#[cfg(feature = "cloud")]
pub fn open(url: &str) -> Result<Object, String> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    open_with(url, &variables.collect::<Vec<_>>())
}

/// Like [`open`], with these environment variables.
#[cfg(feature = "cloud")]
pub(super) fn open_with(url: &str, variables: &[(String, String)]) -> Result<Object, String> {
    use std::sync::Arc;

    use object_store::{
        ClientOptions, ObjectStoreScheme, RetryConfig, aws::AmazonS3Builder, azure::MicrosoftAzureBuilder,
        gcp::GoogleCloudStorageBuilder,
    };

    // The TLS library needs a default cryptography provider. An error means that one is already set.
    let _ = Arc::unwrap_or_clone(quorate_common::tls::provider()).install_default();
    let parsed = url.parse().map_err(|error| format!("not a URL: {error}"))?;
    let (scheme, path) = ObjectStoreScheme::parse(&parsed).map_err(|error| error.to_string())?;
    let connect = |timeout: Option<std::time::Duration>| {
        let mut retry = RetryConfig::default();
        retry.retry_timeout += timeout.unwrap_or_default();
        // The builders share no trait. The variables come last, so that they override the timeout.
        macro_rules! build {
            ($builder:expr, $options:expr, $vendor:expr) => {{
                let options = timeout.into_iter().fold($options, ClientOptions::with_timeout);
                let builder = $builder.with_url(url).with_client_options(options).with_retry(retry);
                settings(variables.iter().cloned(), $vendor)
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value))
                    .build()
                    .map(|store| Arc::new(store) as Arc<dyn super::ListingStore>)
                    .map_err(|error| error.to_string())
            }};
        }
        let options = ClientOptions::new();
        match scheme {
            ObjectStoreScheme::AmazonS3 => build!(AmazonS3Builder::new(), options, vendor::AWS),
            // Allowing HTTP is this builder's own default.
            ObjectStoreScheme::GoogleCloudStorage => {
                build!(GoogleCloudStorageBuilder::new(), options.with_allow_http(true), vendor::GOOGLE)
            }
            ObjectStoreScheme::MicrosoftAzure => build!(MicrosoftAzureBuilder::new(), options, vendor::AZURE),
            _ => Err("not the URL of an object store".to_owned()),
        }
    };
    let ignored =
        if scheme == ObjectStoreScheme::AmazonS3 { Ignored::by_s3(variables) } else { Ignored::default() };
    Ok(Object { store: connect(None)?, uploads: connect(Some(UPLOAD_TIME_MAX))?, path, ignored })
}

/// How the names of each vendor's variables begin, in lower case.
mod vendor {
    pub const AWS: &[&str] = &["aws_"];
    pub const GOOGLE: &[&str] = &["google_"];
    /// Azure itself sets the last two, for a managed identity.
    pub const AZURE: &[&str] = &["azure_", "identity_endpoint", "msi_endpoint"];
}

/// Selects a vendor's settings from environment variables. `object_store` would also accept names such as
/// `ENDPOINT` and `TOKEN`, which may be meant for another program.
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
