//! Command errors: one line on stderr, and an exit code.

use std::process::ExitCode;

#[cfg(feature = "reference")]
use quorate_local_cluster::ToolFailure;
use quorate_meta::text::escape_control_chars;
use quorate_rpc::client::needs_login;
use quorate_rpc::{ClientError, ConnectError, with_causes};
use tonic::{Code, Status};

/// Exit codes, beside 0 for success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The cluster refused, or what was asked is false.
    Failed = 1,
    /// The command line is wrong.
    Usage = 2,
    /// No replica responded in time.
    Unavailable = 3,
    /// The cluster serves, but an operator has to act.
    Attention = 4,
}

/// Why a command did not succeed.
#[derive(Debug)]
pub struct CliError {
    exit: Exit,
    error: anyhow::Error,
    hint: Option<String>,
    /// Lines that follow the message.
    details: Vec<String>,
}

impl CliError {
    /// The cluster refused, or something on this machine went wrong.
    pub fn failed(error: impl Into<anyhow::Error>) -> Self {
        Self::new(Exit::Failed, error.into())
    }

    /// The command line is wrong.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, anyhow::Error::msg(message.into()))
    }

    /// No replica responded in time.
    pub fn unavailable(error: impl Into<anyhow::Error>) -> Self {
        Self::new(Exit::Unavailable, error.into())
    }

    fn new(exit: Exit, error: anyhow::Error) -> Self {
        Self {
            exit,
            error,
            hint: None,
            details: Vec::new(),
        }
    }

    /// Says what was being done.
    pub fn context(mut self, doing: impl Into<String>) -> Self {
        self.error = self.error.context(doing.into());
        self
    }

    /// Says what to do about it.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds lines below the message, such as commands to copy.
    pub fn details(mut self, lines: Vec<String>) -> Self {
        self.details = lines;
        self
    }

    /// The exit code that belongs to it.
    pub fn exit(&self) -> Exit {
        self.exit
    }

    /// The status with which a server has rejected the request, if that is the cause.
    pub(crate) fn rejection(&self) -> Option<&Status> {
        let mut causes = self.error.chain();
        let rejected = causes.find_map(|cause| cause.downcast_ref::<ClientError>())?;
        rejected.refusal().and(rejected.status())
    }

    /// Writes the message and gives the exit code.
    pub fn report(&self) -> ExitCode {
        quorate_runtime::stderr::tell!("{self}");
        for line in &self.details {
            quorate_runtime::stderr::tell!("{}", escape_control_chars(line));
        }
        ExitCode::from(self.exit as u8)
    }
}

/// What to do when the cluster rejects the credentials, or lacks the method.
fn rejection_hint(status: &Status) -> Option<&'static str> {
    match status.code() {
        // The message has its own remedy.
        _ if ["--etcd-user", "--user"]
            .iter()
            .any(|it| status.message().contains(it)) =>
        {
            None
        }
        Code::Unauthenticated if status.message().starts_with("cannot log in") => {
            Some("check --user and its password")
        }
        _ if needs_login(status) => Some(
            "authenticate with --user (and QUORATE_PASSWORD or --password-file), a token (--token-file \
             or QUORATE_TOKEN) or a client certificate (--tls-cert and --tls-key)",
        ),
        Code::PermissionDenied => Some(
            "use another token (--token-file, QUORATE_TOKEN), user (--user) or certificate (--tls-cert, \
             --tls-key) with the required permission",
        ),
        Code::Unimplemented if status.message().contains("not supported by Quorate") => Some(
            "the replica runs an earlier release than this command: upgrade the cluster, or use the \
             binary of its release",
        ),
        _ => None,
    }
}

impl std::fmt::Display for CliError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut text = with_causes(self.error.as_ref());
        let for_rejection = || self.rejection().and_then(rejection_hint);
        if let Some(hint) = self.hint.as_deref().or_else(for_rejection) {
            text.push_str("; ");
            text.push_str(hint);
        }
        write!(
            f,
            "error: {}",
            escape_control_chars(&text.replace('\n', " "))
        )
    }
}

/// How a call that did not succeed ends a command, and what to do about it.
fn ending(error: &ClientError) -> (Exit, Option<&'static str>) {
    match error {
        ClientError::Address(error) | ClientError::Unreachable(error) => (unreached(error), None),
        ClientError::Unavailable { .. } => (
            Exit::Unavailable,
            Some(
                "check that the cluster is running and that --endpoints is correct; `quorate status` shows \
                 which replicas are reachable",
            ),
        ),
        ClientError::Unknown { .. } => (
            Exit::Unavailable,
            Some("check whether it was applied before you retry"),
        ),
        ClientError::Refused(_) | ClientError::RefusedAfterUnknown(_) => (Exit::Failed, None),
    }
}

fn unreached(error: &ConnectError) -> Exit {
    match error {
        ConnectError::Connect { .. } | ConnectError::Refused { .. } => Exit::Unavailable,
        ConnectError::NoAddress | ConnectError::Address { .. } => Exit::Usage,
    }
}

/// Errors of `quorate-local-cluster` and `quorate-lab`. If one has a `ToolFailure` or a `ClientError` in it, that
/// decides how the command ends.
impl From<anyhow::Error> for CliError {
    fn from(error: anyhow::Error) -> Self {
        let (exit, hint) = error.downcast_ref().map_or((Exit::Failed, None), ending);
        #[cfg(feature = "reference")]
        let (exit, hint) = match error.downcast_ref() {
            Some(ToolFailure::Misfit(_)) => (Exit::Usage, None),
            Some(ToolFailure::Unanswered(_)) => (Exit::Unavailable, None),
            Some(ToolFailure::Refused(_)) => (Exit::Failed, None),
            None => (exit, hint),
        };
        Self {
            exit,
            error,
            hint: hint.map(str::to_owned),
            details: Vec::new(),
        }
    }
}

impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        Self::failed(error)
    }
}

impl From<ConnectError> for CliError {
    fn from(error: ConnectError) -> Self {
        Self::new(unreached(&error), error.into())
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        Self::from(anyhow::Error::new(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_one_line_with_cause_and_hint() {
        let cause = std::io::Error::other("disk\nfull");
        let error = CliError::failed(anyhow::Error::new(cause).context("cannot write"))
            .context("flush failed")
            .hint("free some space");
        assert_eq!(
            error.to_string(),
            "error: flush failed: cannot write: disk full; free some space"
        );
    }

    #[test]
    fn who_is_not_let_in_is_told_how_to_say_who_it_is() {
        let refused = ClientError::Refused(tonic::Status::unauthenticated("no such token"));
        let error = CliError::from(refused);
        assert_eq!(error.exit(), Exit::Failed);
        assert!(error.to_string().contains("--token-file"), "{error}");
        let refused =
            ClientError::Refused(tonic::Status::permission_denied("readers drop nothing"));
        let error = CliError::failed(anyhow::Error::new(refused).context("drop failed"));
        assert!(error.to_string().contains("another token"), "{error}");
    }

    #[test]
    fn the_exit_code_tells_a_refusal_from_silence() {
        let refused = ClientError::Refused(tonic::Status::not_found("no such collection"));
        assert_eq!(CliError::from(refused).exit(), Exit::Failed);
        let silent = ClientError::Unavailable {
            address: "127.0.0.1:1".to_owned(),
            last: tonic::Status::unavailable("refused"),
            attempts: 3,
            elapsed: std::time::Duration::from_secs(1),
        };
        assert_eq!(CliError::from(silent).exit(), Exit::Unavailable);
        let wrong = ClientError::Address(ConnectError::NoAddress);
        assert_eq!(CliError::from(wrong).exit(), Exit::Usage);
    }

    #[test]
    fn a_failure_decides_the_exit_code_behind_any_context() {
        let late = anyhow::Error::new(ToolFailure::Unanswered("no leader".to_owned()));
        let error = CliError::from(late.context("cannot start"));
        assert_eq!(error.exit(), Exit::Unavailable);
        assert_eq!(error.to_string(), "error: cannot start: no leader");
        let silent = ClientError::Unavailable {
            address: "127.0.0.1:1".to_owned(),
            last: tonic::Status::unavailable("refused"),
            attempts: 3,
            elapsed: std::time::Duration::from_secs(1),
        };
        let error = CliError::from(anyhow::Error::new(silent).context("cannot fill"));
        assert_eq!(error.exit(), Exit::Unavailable);
        assert!(error.to_string().contains("--endpoints"), "{error}");
    }
}
