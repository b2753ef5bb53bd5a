//! Derives where a bucket is. Quorate's own clients and Milvus's index nodes both get their address from here.

use std::net::IpAddr;

use crate::client::{Variables, whole_endpoint};
use crate::open::{ObjectStoreConfig, Provider};

/// The domains of Aliyun OSS and Tencent COS, which reject path-style requests.
const VIRTUAL_HOSTED_DOMAINS: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

/// Where a bucket is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketAddress {
    /// The service's URL, with a scheme and without the bucket.
    pub endpoint: String,
    /// The S3 region; empty if neither the settings nor the endpoint name one.
    pub region: String,
    /// Whether the bucket's name goes into the host name instead of the path.
    pub virtual_host: bool,
}

impl BucketAddress {
    /// `config` must be [resolved](ObjectStoreConfig::resolved).
    pub(crate) fn of(
        provider: Provider,
        config: &ObjectStoreConfig,
        bucket: &str,
        variables: Variables<'_>,
    ) -> Result<Self, String> {
        let (own, account) = (config.endpoint.trim(), &config.access_key);
        let endpoint = match (provider, own) {
            (Provider::S3, "") => amazon_endpoint("s3", &config.region),
            (Provider::Google, "") => "https://storage.googleapis.com".to_owned(),
            (Provider::Azure, _) if account.is_empty() => {
                return Err(
                    "no storage account was given; set quorate.objectStore.accessKey or \
                            AZURE_STORAGE_ACCOUNT_NAME"
                        .into(),
                );
            }
            (Provider::Azure, "") => format!("https://{account}.blob.core.windows.net"),
            // Milvus's `minio.address` has only the suffix.
            (Provider::Azure, _) if own.starts_with("core.") => {
                format!("https://{account}.blob.{own}")
            }
            _ => own.to_owned(),
        };
        let mut address = Self {
            endpoint: whole_endpoint(&endpoint, config.allow_http)?,
            region: config.region.clone(),
            virtual_host: false,
        };
        if provider == Provider::S3 {
            address.complete_for_s3(config.virtual_host, bucket, variables);
        }
        Ok(address)
    }

    fn complete_for_s3(&mut self, virtual_host: bool, bucket: &str, variables: Variables<'_>) {
        let host = self.host();
        let is_required = VIRTUAL_HOSTED_DOMAINS.iter().any(|it| host.ends_with(it));
        let by_variable = variables.is_true("AWS_VIRTUAL_HOSTED_STYLE_REQUEST");
        let is_name = host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
        // Users of that variable, and of these providers' consoles, have the bucket in the endpoint already.
        let service = host
            .strip_prefix(&format!("{bucket}."))
            .filter(|_| is_name && (by_variable || is_required));
        self.virtual_host = is_name && (virtual_host || is_required || by_variable);
        if let Some(service) = service {
            self.endpoint = self.endpoint.replacen(&host, service, 1);
        }
        if self.region.is_empty() {
            self.region = region_in(&self.host()).unwrap_or_default().to_owned();
        }
    }

    fn host(&self) -> String {
        let uri = self.endpoint.parse::<http::Uri>().unwrap_or_default();
        uri.host().unwrap_or_default().to_owned()
    }

    /// The endpoint as the S3 client takes it.
    pub(crate) fn endpoint_for(&self, bucket: &str) -> String {
        match self.virtual_host {
            true => self.endpoint.replacen("://", &format!("://{bucket}."), 1),
            false => self.endpoint.clone(),
        }
    }
}

/// The URL of an AWS service, such as `s3` or `sts`.
pub(crate) fn amazon_endpoint(service: &str, region: &str) -> String {
    match region {
        "" => amazon_endpoint(service, "us-east-1"),
        china if china.starts_with("cn-") => format!("https://{service}.{china}.amazonaws.com.cn"),
        region => format!("https://{service}.{region}.amazonaws.com"),
    }
}

/// The region in a provider's host name. Requests are signed for a region, and Milvus needs no setting for it.
fn region_in(host: &str) -> Option<&str> {
    match host.split('.').collect::<Vec<_>>()[..] {
        ["s3", "dualstack", region, "amazonaws", ..]
        | ["s3", region, "amazonaws", ..]
        | ["cos", region, "myqcloud", "com"] => Some(region),
        [service, "aliyuncs", "com"] => {
            Some(service.strip_prefix("oss-")?.trim_end_matches("-internal"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const STYLE: &str = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";

    /// The client's endpoint and the region. `set` has variables, or `virtual` for the setting.
    fn address(url: &str, endpoint: &str, set: &[(&str, &str)]) -> String {
        let variable = |name: &str| Some(set.iter().find(|it| it.0 == name)?.1.to_owned());
        let config = ObjectStoreConfig {
            endpoint: endpoint.to_owned(),
            virtual_host: variable("virtual").is_some(),
            ..ObjectStoreConfig::from_url(url)
        };
        let found = config.locate(variable).unwrap().unwrap();
        let endpoint = found.address.endpoint_for(&found.bucket);
        format!("{endpoint} {}", found.address.region)
    }

    #[test]
    fn each_s3_provider_gets_its_style_and_region() {
        let china = [("AWS_REGION", "cn-north-1")];
        #[rustfmt::skip]
        let cases: [(_, &[_], _); 12] = [
            ("", &[], "https://s3.us-east-1.amazonaws.com us-east-1"),
            ("", &[("AWS_ALLOW_HTTP", "true")], "https://s3.us-east-1.amazonaws.com us-east-1"),
            ("", &china, "https://s3.cn-north-1.amazonaws.com.cn cn-north-1"),
            ("", &[(STYLE, "true")], "https://b.s3.us-east-1.amazonaws.com us-east-1"),
            ("s3.cn-north-1.amazonaws.com.cn:443", &[], "https://s3.cn-north-1.amazonaws.com.cn:443 cn-north-1"),
            ("oss-cn-hangzhou-internal.aliyuncs.com", &[], "https://b.oss-cn-hangzhou-internal.aliyuncs.com cn-hangzhou"),
            ("b.cos.ap-nanjing.myqcloud.com", &[], "https://b.cos.ap-nanjing.myqcloud.com ap-nanjing"),
            ("store:9000", &[], "https://store:9000 "),
            ("store:9000", &[("virtual", "")], "https://b.store:9000 "),
            ("b.store", &[(STYLE, "true")], "https://b.store "),
            // Never the other bucket.
            ("other.store", &[(STYLE, "true")], "https://b.other.store "),
            ("[fd00::1]:9000", &[("virtual", "")], "https://[fd00::1]:9000 "),
        ];
        for (endpoint, set, expected) in cases {
            assert_eq!(address("s3://b/p", endpoint, set), expected);
        }
    }

    #[test]
    fn azure_and_google_ignore_the_variables_of_s3() {
        let set = [
            ("AZURE_STORAGE_ACCOUNT_NAME", "mine"),
            ("QUORATE_S3_ENDPOINT", "minio"),
            ("AWS_ENDPOINT_URL", "minio"),
            (STYLE, "true"),
        ];
        for (url, endpoint, expected) in [
            ("az://c", "", "https://mine.blob.core.windows.net "),
            ("az://c", "core.example", "https://mine.blob.core.example "),
            ("az://c", "host:10000/mine", "https://host:10000/mine "),
            ("gs://b", "", "https://storage.googleapis.com "),
        ] {
            assert_eq!(address(url, endpoint, &set), expected);
        }
    }
}
