//! Read-index requests share one stream. No request may receive another request's response.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use quorate_common::{env::Env, pb::convert::to_status};
use quorate_raft::{
    peer_clients::{PeerClient, PeerClients, ReadIndexStream},
    wire::{self as pb, peer_server::PeerServer},
};
use quorate_types::Error;
use tonic::{Status, Streaming};

use super::members::Recorder;
use crate::support::{SOON, eventually, ports};

/// Serves read indexes for a fake leader. Records the request ids in order of arrival.
#[derive(Clone, Default)]
pub struct ReadIndexes(Arc<Mutex<Vec<String>>>);

impl ReadIndexes {
    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn note(&self, id: &str) -> usize {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        asked.push(id.to_owned());
        asked.iter().filter(|before| *before == id).count()
    }

    /// Answers each request according to its request id. A numeric id is returned as the read index.
    /// `silence` is never answered, `refusal` gets an error, and `cut` breaks the stream on the first attempt
    /// only.
    pub fn answer(
        &self,
        requests: Streaming<pb::ReadIndexRequest>,
    ) -> BoxStream<'static, Result<pb::ReadIndexReply, Status>> {
        let asked = self.clone();
        let answers = requests.try_filter_map(move |request| {
            let (id, asked) = (request.request_id, asked.clone());
            async move {
                match (id.as_str(), asked.note(&id)) {
                    ("silence", _) => std::future::pending().await,
                    ("refusal", _) => Err(to_status(&Error::NoLeader, &id)),
                    ("cut", 1) => Err(Status::unavailable("")),
                    ("cut", again) => Ok(Some(again as u64)),
                    (index, _) => Ok(index.parse::<u64>().ok()),
                }
            }
        });
        answers.map_ok(|index| pb::ReadIndexReply { read_index: Some(pb::LogId { term: 1, index }) }).boxed()
    }
}

async fn ask(client: &PeerClient, stream: &mut ReadIndexStream, id: &str) -> Result<u64, Error> {
    let request = pb::ReadIndexRequest { request_id: id.to_owned(), ..Default::default() };
    client.read_index(stream, request).await.map(|read_index| read_index.index)
}

#[tokio::test]
async fn each_read_index_request_gets_its_own_answer_and_a_refused_one_is_not_retried() {
    let (asked, addr) = (ReadIndexes::default(), ports::free_addr());
    let recorder = Recorder { read_indexes: asked.clone(), ..Recorder::default() };
    let server = tonic::transport::Server::builder().add_service(PeerServer::new(recorder));
    tokio::spawn(server.serve(addr.parse().expect("an address")));
    let listening = async || tokio::net::TcpStream::connect(&addr).await.map_err(|error| error.to_string());
    eventually("the server is listening", SOON, listening).await;
    let peer_clients = PeerClients::new(1, 7, Env::real().net(), BTreeMap::new());
    let client = peer_clients.to(2, &addr).expect("an address");
    let mut stream = ReadIndexStream::default();

    assert_eq!(ask(&client, &mut stream, "1").await, Ok(1));
    let has_arrived = async || asked.all().into_iter().find(|id| id == "silence").ok_or_else(String::new);
    tokio::select! {
        answer = ask(&client, &mut stream, "silence") => panic!("it is never answered: {answer:?}"),
        _ = eventually("the request arrives", SOON, has_arrived) => {}
    }
    assert_eq!(ask(&client, &mut stream, "2").await, Ok(2), "expected an answer on a new stream");
    assert_eq!(ask(&client, &mut stream, "refusal").await, Err(Error::NoLeader));
    assert_eq!(ask(&client, &mut stream, "3").await, Ok(3));
    assert_eq!(ask(&client, &mut stream, "cut").await, Ok(2), "expected a retry after the stream broke");
    assert_eq!(asked.all(), ["1", "silence", "2", "refusal", "3", "cut", "cut"]);
}
