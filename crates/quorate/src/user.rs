//! One of etcd's users on the command line, and the places where its password can be.

use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::str::FromStr;

use quorate_rpc::client::Login;

/// The variable with the password for `--user`.
pub(crate) const PASSWORD: &str = "QUORATE_PASSWORD";
/// The variable with the password for `--etcd-user`.
pub(crate) const ETCD_PASSWORD: &str = "QUORATE_ETCD_PASSWORD";

/// A longer file is not a password.
const FILE_BYTES_MAX: u64 = 4 << 10;

/// `NAME` or `NAME:PASSWORD`.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) name: String,
    password: Option<String>,
}

impl FromStr for User {
    /// clap would repeat an invalid value, and with it the password.
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        let parts = text.split_once(':');
        Ok(Self {
            name: parts.map_or(text, |(name, _)| name).to_owned(),
            password: parts.map(|(_, password)| password.to_owned()),
        })
    }
}

impl std::fmt::Debug for User {
    /// Without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.name.fmt(f)
    }
}

/// Only line endings are removed, because a password may begin or end with a space.
fn without_line_end(text: &str) -> String {
    text.trim_end_matches(['\r', '\n']).to_owned()
}

fn read(path: &Path) -> Result<String, String> {
    let mut text = String::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    let (path, password) = (path.display(), without_line_end(&text));
    match read {
        Err(error) => Err(format!("cannot read the password in {path}: {error}")),
        Ok(bytes) if bytes as u64 > FILE_BYTES_MAX || password.contains('\n') => Err(format!(
            "{path} must contain only the password, on one line"
        )),
        Ok(_) if password.is_empty() => Err(format!("the password file {path} is empty")),
        Ok(_) => Ok(password),
    }
}

impl User {
    /// The user with a password that was given separately. As in etcdctl, a colon is then part of the name.
    pub(crate) fn with_password(&self, password: &str) -> Self {
        let name = match &self.password {
            Some(rest) => format!("{}:{rest}", self.name),
            None => self.name.clone(),
        };
        let password = Some(password.to_owned());
        Self { name, password }
    }

    /// The password that follows the name, or else the one in `file`, or else the one in `variable`. `file_option` is
    /// for the error.
    pub(crate) fn password(
        &self,
        file: Option<&Path>,
        file_option: &str,
        variable: &str,
    ) -> Result<String, String> {
        if self.name.is_empty() {
            return Err("the user name is empty".to_owned());
        }
        match (&self.password, file, std::env::var(variable)) {
            (Some(password), ..) => Ok(password.clone()),
            (None, Some(path), _) => read(path),
            (None, None, Ok(text)) if !text.is_empty() => Ok(without_line_end(&text)),
            _ => Err(format!(
                "no password for the user {}; set {variable}, or pass {file_option}",
                self.name
            )),
        }
    }

    /// A login with this password.
    pub(crate) fn login(&self, password: String) -> Login {
        Login::new(self.name.clone(), password)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn password(user: &str, file: Option<&str>) -> Result<String, String> {
        let written = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(written.path(), file.unwrap_or_default()).unwrap();
        let user: User = user.parse().unwrap();
        user.password(file.map(|_| written.path()), "--file", "NO_SUCH_VARIABLE")
    }

    #[test]
    fn a_password_follows_the_first_colon_or_is_in_a_file() {
        assert_eq!(password("a:b:c", Some("other")).unwrap(), "b:c");
        assert_eq!(password("a", Some(" b \r\n")).unwrap(), " b ");
        let missing = password("a", None).unwrap_err();
        assert!(missing.contains("NO_SUCH_VARIABLE"), "{missing}");
    }

    #[test]
    fn a_password_is_never_shown() {
        let user: User = "a:secret".parse().unwrap();
        let errors = [
            password(":secret", None),
            password("a", Some("secret\nsecret")),
        ];
        assert!(errors.iter().all(Result::is_err));
        let shown = format!("{user:?} {:?} {errors:?}", user.login("secret".to_owned()));
        assert!(!shown.contains("secret"), "{shown}");
    }
}
