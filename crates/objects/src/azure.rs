//! Builds a client of Azure Blob Storage. As in Milvus, the access key is the name of the storage account, and the
//! secret key is the account's key.

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

use crate::bucket::Bucket;
use crate::client::{self, Variables};
use crate::open::BucketLocation;

/// The asset tag of every virtual machine on Azure.
const AZURE_TAG: &str = "7783-7084-3265-9085-8269-3286-77";

/// Opens a client. It sends no request yet.
pub(crate) fn client(
    place: &BucketLocation,
    variables: Variables<'_>,
) -> Result<Arc<dyn ObjectStore>, String> {
    let config = &place.access;
    let mut builder = MicrosoftAzureBuilder::from_env()
        .with_account(&config.access_key)
        .with_endpoint(place.address.endpoint.clone())
        .with_container_name(&place.bucket)
        .with_client_options(client::options(config, variables)?)
        .with_retry(client::retries(config));
    if !config.secret_key.is_empty() {
        builder = builder.with_access_key(config.secret_key.reveal());
    }
    let has_identity = || client::machine_says("/sys/class/dmi/id/chassis_asset_tag", AZURE_TAG);
    if !has_credentials(&builder) && !has_identity() {
        return Err(format!(
            "no credentials were given for {}: set quorate.objectStore.secretKey or AZURE_STORAGE_ACCOUNT_KEY, or \
             enable workload identity (AZURE_CLIENT_ID, AZURE_TENANT_ID and AZURE_FEDERATED_TOKEN_FILE)",
            place.address.endpoint
        ));
    }
    let store = builder.build().map_err(|error| error.to_string())?;
    Ok(Arc::new(Bucket::new(store)))
}

/// Without any of these, the client asks the instance metadata service.
fn has_credentials(builder: &MicrosoftAzureBuilder) -> bool {
    let value = |key: Key| builder.get_config_value(&key).unwrap_or_default();
    let has = |key: Key| !value(key).is_empty();
    let has_application = has(Key::ClientId) && has(Key::AuthorityId);
    has(Key::AccessKey)
        || has(Key::SasKey)
        || has(Key::Token)
        || has_application && (has(Key::FederatedTokenFile) || has(Key::ClientSecret))
        || has(Key::MsiEndpoint)
        || value(Key::CredentialType) == "managed_identity"
        || value(Key::UseAzureCli) == "true"
        || value(Key::SkipSignature) == "true"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_workload_identity_does_not_count() {
        let partial = MicrosoftAzureBuilder::new()
            .with_client_id("client")
            .with_federated_token_file("/token");
        assert!(!has_credentials(&partial));
        assert!(has_credentials(&partial.with_tenant_id("tenant")));
    }
}
