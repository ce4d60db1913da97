//! Encoding of imports.

use quorate_store::state::Import;
use quorate_types::{KeyValue, same_fields};

use crate::wire as pb;

same_fields!(Import, pb::Import { source_revision, deletions, [pairs] });
same_fields!(KeyValue, pb::ImportedPair { key, value, create_revision, mod_revision, version, lease });
