//! Reads credentials from the AWS credentials file. The file is reloaded while in use, to pick up rotated credentials.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use tokio::time::Instant;

use crate::client::Variables;

/// How long keys are used before the file is looked at again.
const FRESH: Duration = Duration::from_secs(30);

/// The keys of one profile.
#[derive(Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    profile: String,
    kept: Mutex<Option<(Instant, Arc<AwsCredential>)>>,
}

impl CredentialsFile {
    /// The file that `AWS_SHARED_CREDENTIALS_FILE` or `AWS_PROFILE` ask for; none when neither does.
    pub(crate) fn from_env(variables: Variables<'_>) -> Option<Self> {
        let told = |name: &str| variables.first(&[name]);
        let (file, profile) = (told("AWS_SHARED_CREDENTIALS_FILE"), told("AWS_PROFILE"));
        let path = match file {
            Some(file) => PathBuf::from(file),
            None if profile.is_some() => PathBuf::from(told("HOME")?).join(".aws/credentials"),
            None => return None,
        };
        Some(Self {
            path,
            profile: profile.unwrap_or_else(|| "default".to_owned()),
            kept: Mutex::default(),
        })
    }

    /// The keys as they stand in the file.
    ///
    /// # Errors
    /// It cannot be read, or the profile is not there or lacks a key.
    pub(crate) fn read(&self) -> Result<AwsCredential, String> {
        let wrong =
            |problem: String| format!("credentials file {}: {problem}", self.path.display());
        let text = std::fs::read_to_string(&self.path).map_err(|error| wrong(error.to_string()))?;
        let profile = section(&text, &self.profile)
            .ok_or_else(|| wrong(format!("there is no profile [{}]", self.profile)))?;
        let key = |name: &str| {
            let value = profile.iter().find(|(key, _)| *key == name);
            value.map(|(_, value)| (*value).to_owned())
        };
        let needed = |name: &str| {
            key(name).ok_or_else(|| wrong(format!("profile [{}] has no {name}", self.profile)))
        };
        Ok(AwsCredential {
            key_id: needed("aws_access_key_id")?,
            secret_key: needed("aws_secret_access_key")?,
            token: key("aws_session_token"),
        })
    }
}

/// The values of a section of an INI file that are not empty, with their names.
fn section<'a>(text: &'a str, name: &str) -> Option<Vec<(&'a str, &'a str)>> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let mut found: Option<Vec<_>> = None;
    let mut is_in = false;
    for line in lines.filter(|line| !line.starts_with(['#', ';'])) {
        if let Some(header) = line.strip_prefix('[') {
            is_in = header.trim_end_matches(']').trim() == name;
            if is_in {
                found.get_or_insert_default();
            }
        } else if is_in && let Some((key, value)) = line.split_once(['=', ':']) {
            let value = value.trim().trim_matches('"');
            if !value.is_empty() {
                found.get_or_insert_default().push((key.trim(), value));
            }
        }
    }
    found
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    /// The keys that were read lately. If the file cannot be read, those that were read last.
    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((read, credential)) = kept.as_ref()
            && read.elapsed() < FRESH
        {
            return Ok(credential.clone());
        }
        let credential = match (self.read(), kept.as_ref()) {
            (Ok(credential), _) => Arc::new(credential),
            (Err(error), Some((_, last))) => {
                tracing::warn!(
                    error,
                    "failed to reload credentials; using the previous ones"
                );
                last.clone()
            }
            (Err(error), None) => {
                return Err(object_store::Error::Generic {
                    store: "S3",
                    source: error.into(),
                });
            }
        };
        *kept = Some((Instant::now(), credential.clone()));
        Ok(credential)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn renewed_keys_are_taken_up_and_a_broken_file_keeps_the_last_ones() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("credentials");
        let write = |text: &str| std::fs::write(&path, text).unwrap();
        let file = CredentialsFile::from_env(Variables(&|name| match name {
            "AWS_SHARED_CREDENTIALS_FILE" => Some(path.display().to_string()),
            "AWS_PROFILE" => Some("backup".to_owned()),
            _ => None,
        }))
        .unwrap();
        let key = async || file.get_credential().await.unwrap().key_id.clone();
        write("\u{feff}[default]\r\naws_access_key_id=a\r\naws_secret_access_key=b\r\n");
        assert!(file.read().unwrap_err().contains("no profile [backup]"));
        write("[backup]\naws_access_key_id = one\naws_secret_access_key = a/b+c=\\d\n");
        assert_eq!(key().await, "one");
        assert_eq!(file.read().unwrap().secret_key, "a/b+c=\\d");
        write("[backup]\naws_access_key_id = two\naws_secret_access_key = x\n");
        tokio::time::advance(FRESH).await;
        assert_eq!(key().await, "two");
        write("[backup]\n");
        tokio::time::advance(FRESH).await;
        assert_eq!(key().await, "two");
    }

    #[test]
    fn a_profile_has_its_own_lines_only() {
        let text =
            "# a = 0\n[one]\r\na = 1\n; b = 1\nb=\n[ two ]\na: \"2\"\nno value\n[one]\nc==3\n";
        assert_eq!(section(text, "one").unwrap(), [("a", "1"), ("c", "=3")]);
        assert_eq!(section(text, "two").unwrap(), [("a", "2")]);
        assert_eq!(section(text, "three"), None);
        assert_eq!(section("[one]", "one"), Some(Vec::new()));
    }

    #[test]
    fn nobody_is_asked_for_a_file_that_no_variable_names() {
        assert!(
            CredentialsFile::from_env(Variables(&|name| (name == "HOME").then(String::new)))
                .is_none()
        );
    }
}
