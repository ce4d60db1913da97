//! The generated gRPC clients, set up to accept the largest responses.

use tonic::transport::Channel;

use crate::pb::v1::{
    auth_client::AuthClient, cluster_client::ClusterClient, kv_client::KvClient, lease_client::LeaseClient,
};

/// The largest answer that the client accepts, in bytes. Members send far smaller ones.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 << 20;

pub fn kv(channel: Channel) -> KvClient<Channel> {
    // The previous pairs of a delete can have any size.
    KvClient::new(channel).max_decoding_message_size(i32::MAX as usize)
}

pub fn lease(channel: Channel) -> LeaseClient<Channel> {
    LeaseClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

pub fn auth(channel: Channel) -> AuthClient<Channel> {
    AuthClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

pub fn cluster(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}
