//! Builds a client of Google Cloud Storage.

use std::path::Path;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::gcp::GoogleCloudStorageBuilder;

use crate::bucket::Bucket;
use crate::client::{self, Variables};
use crate::open::BucketLocation;

/// Each of these gives the client credentials, or names the server that has them.
const CREDENTIALS: [&str; 6] = [
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_PATH",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "GOOGLE_BEARER_TOKEN",
    "GCE_METADATA_HOST",
];
/// What `gcloud auth application-default login` writes, in the home directory.
const LOGIN: &str = ".config/gcloud/application_default_credentials.json";

/// Opens a client. It sends no request yet.
pub(crate) fn client(
    place: &BucketLocation,
    variables: Variables<'_>,
) -> Result<Arc<dyn ObjectStore>, String> {
    let (config, endpoint) = (&place.access, &place.address.endpoint);
    if !config.access_key.is_empty() || !config.secret_key.is_empty() {
        return Err(format!(
            "gs:// takes no access keys; with HMAC keys, use s3://{} and the endpoint {endpoint}",
            place.bucket
        ));
    }
    let home = variables.first(&["HOME"]);
    let has_credentials = variables.first(&CREDENTIALS).is_some()
        || variables.is_true("GOOGLE_SKIP_SIGNATURE")
        || home.is_some_and(|home| Path::new(&home).join(LOGIN).is_file())
        // Workload identity uses the metadata service.
        || client::machine_says("/sys/class/dmi/id/product_name", "google compute engine");
    if !has_credentials {
        return Err(format!(
            "no credentials were given for {endpoint}: set GOOGLE_APPLICATION_CREDENTIALS to a service account's \
             key file, or run on Google Cloud with workload identity"
        ));
    }
    let store = GoogleCloudStorageBuilder::from_env()
        .with_base_url(endpoint)
        .with_bucket_name(&place.bucket)
        .with_client_options(client::options(config, variables)?)
        .with_retry(client::retries(config))
        .build()
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(Bucket::new(store)))
}
