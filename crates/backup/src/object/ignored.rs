//! Variables that users of AWS's tools expect to work, and that `object_store` does not read.

use std::io;

const MANUAL: &str = "docs/runbook.md, \"Back up to S3\"";

/// The ignored variables that are set and that matter.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ignored {
    /// `AWS_PROFILE` is set without keys, so `object_store` would use the role of the machine instead.
    profile: bool,
    ca_bundle: bool,
}

impl Ignored {
    /// Examines the environment variables of a client for S3.
    pub fn by_s3(variables: &[(String, String)]) -> Ignored {
        let is_set = |wanted: &str| {
            variables.iter().any(|(name, value)| name.eq_ignore_ascii_case(wanted) && !value.is_empty())
        };
        // AWS's tools also prefer these keys to the profile.
        let has_keys = is_set("AWS_ACCESS_KEY_ID") && is_set("AWS_SECRET_ACCESS_KEY");
        Ignored { profile: is_set("AWS_PROFILE") && !has_keys, ca_bundle: is_set("AWS_CA_BUNDLE") }
    }

    /// Fails if a request would be sent with other credentials than the user has chosen. Each access checks this, because
    /// a location that cannot be parsed would keep a member from starting.
    pub fn check(self) -> io::Result<()> {
        if !self.profile {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "AWS_PROFILE is set, but Quorate cannot read profiles: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
             unset AWS_PROFILE to use this machine's role ({MANUAL})"
        )))
    }

    /// Adds `AWS_CA_BUNDLE` to an error, because it may be the cause. A store that says that an object is missing has
    /// accepted the connection.
    pub fn explain(self, error: io::Error) -> io::Error {
        if !self.ca_bundle || error.kind() == io::ErrorKind::NotFound {
            return error;
        }
        io::Error::new(error.kind(), format!("{error}. Quorate ignores AWS_CA_BUNDLE ({MANUAL})"))
    }
}
