//! Conversions of a write's session and guards.

use quorate_types::{CallOptions, Guard, SessionSeq, same_fields};

use super::each;
use crate::pb::v1;

/// Extracts the session and guards, which are sent in the request message. `None` if there are neither.
pub fn write_options(options: &CallOptions) -> Option<v1::WriteOptions> {
    let guards: Vec<v1::Guard> = each(options.guards.clone());
    let session = options.session.map(Into::into);
    (session.is_some() || !guards.is_empty()).then_some(v1::WriteOptions { session, guards })
}

/// Adds the session and guards of a message to the options of its call.
pub fn with_write_options(options: CallOptions, write_options: Option<v1::WriteOptions>) -> CallOptions {
    let Some(v1::WriteOptions { session, guards }) = write_options else { return options };
    CallOptions { session: session.map(Into::into), guards: each(guards), ..options }
}

same_fields!(SessionSeq, v1::SessionSeq { id: session_id, seq, ack_below });
same_fields!(Guard, v1::Guard { owner_key, fencing_token });
