//! The generated gRPC clients, set up to accept the largest responses.

use tonic::transport::Channel;

use crate::{
    ANSWER_BYTES_MAX,
    pb::v1::{
        auth_client::AuthClient, cluster_client::ClusterClient, kv_client::KvClient,
        lease_client::LeaseClient,
    },
};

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
