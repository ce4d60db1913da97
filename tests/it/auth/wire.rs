//! Sends any RPC, written as JSON, over gRPC or through the gateway. Unlike in the gateway's JSON, bytes are plain
//! text here.

use std::sync::{Arc, LazyLock};

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, ReflectMessage,
    SerializeOptions,
};
use quorate::TlsFiles;
use quorate_common::{
    env::{Env, Net},
    tls::TlsNet,
};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::{
    Request, Status, Streaming, body::Body, client::Grpc, metadata::MetadataValue, transport::Channel,
};
use tower::ServiceExt;

use crate::{etcd::text::Codec, support::SOON};

/// Every service of the client port.
pub static SERVICES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::new();
    for set in [
        quorate_common::pb::DESCRIPTORS,
        quorate_etcd_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ] {
        pool.decode_file_descriptor_set(set).expect("valid descriptors");
    }
    pool
});

/// Finds a method by the end of its full name, such as `KV.Put`, which must be unique.
pub fn method(name: &str) -> MethodDescriptor {
    let all = SERVICES.services().flat_map(|service| Vec::from_iter(service.methods()));
    let mut found = all.filter(|method| format!(".{}", method.full_name()).ends_with(&format!(".{name}")));
    let method = found.next().unwrap_or_else(|| panic!("no method {name}"));
    assert!(found.next().is_none(), "{name} is ambiguous");
    method
}

/// How a member has treated a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Served,
    /// The call failed for a reason that has nothing to do with its caller.
    Failed,
    NoCredentials,
    InvalidToken,
    Denied,
}

/// A message, or an error as `{"failed": "Code: text"}`.
#[derive(Debug)]
pub struct Answer(pub Value);

impl Answer {
    fn of(message: Result<Option<DynamicMessage>, Status>) -> Answer {
        let options = SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false);
        Answer(match message {
            Ok(Some(message)) => {
                let json = message.serialize_with_options(serde_json::value::Serializer, &options).unwrap();
                let decode = |text: &str| String::from_utf8_lossy(&BASE64.decode(text).unwrap()).into_owned();
                convert_bytes(json, &message.descriptor(), &decode)
            }
            Ok(None) => json!({ "failed": "the stream has ended" }),
            Err(status) => json!({ "failed": format!("{:?}: {}", status.code(), status.message()) }),
        })
    }

    pub fn mentions(&self, text: &str) -> bool {
        self.0.to_string().contains(text)
    }

    /// Goes by the text, because watches, pipelines and renewals report refusals inside their messages.
    pub fn verdict(&self) -> Verdict {
        let signs: [(Verdict, &[&str]); 4] = [
            (Verdict::NoCredentials, &["etcdserver: user name is empty", "credentials are required"]),
            (Verdict::InvalidToken, &["etcdserver: invalid auth token", "the token is not valid"]),
            (Verdict::Denied, &["permission denied"]),
            (Verdict::Failed, &[r#""failed":"#, r#""failure":"#, r#""canceled":"#, r#""error":"#]),
        ];
        let found = signs.into_iter().find(|(_, texts)| texts.iter().any(|text| self.mentions(text)));
        found.map_or(Verdict::Served, |(verdict, _)| verdict)
    }

    #[track_caller]
    pub fn is(self, verdict: Verdict) -> Value {
        assert_eq!(self.verdict(), verdict, "{}", self.0);
        self.0
    }

    #[track_caller]
    pub fn served(self) -> Value {
        self.is(Verdict::Served)
    }

    #[track_caller]
    pub fn denied(self) {
        self.is(Verdict::Denied);
    }
}

/// The answers to a call.
pub struct Answers(Result<Streaming<DynamicMessage>, Status>);

impl Answers {
    pub async fn next(&mut self) -> Answer {
        Answer::of(match &mut self.0 {
            Ok(messages) => timeout(SOON, messages.message()).await.expect("an answer"),
            Err(status) => Err(status.clone()),
        })
    }

    /// Returns the next answer of a watch that has events, or that ends it.
    pub async fn next_change(&mut self) -> Answer {
        loop {
            let answer = self.next().await;
            if answer.0.get("events").is_some() || answer.verdict() != Verdict::Served {
                return answer;
            }
        }
    }
}

/// A connection to one member, and the token that its calls carry.
#[derive(Clone)]
pub struct Caller {
    channel: Channel,
    pub token: Option<String>,
    /// The present password, as proof for a new one.
    pub proof: Option<String>,
}

impl Caller {
    pub fn anonymous(address: &str) -> Caller {
        Caller {
            channel: Channel::from_shared(format!("http://{address}")).unwrap().connect_lazy(),
            token: None,
            proof: None,
        }
    }

    pub fn with_tls(address: &str, files: TlsFiles) -> Caller {
        let (net, to) = (Arc::new(TlsNet::new(Env::real().net(), files).unwrap()), address.to_owned());
        let dial = tower::service_fn(move |_| {
            let dialling = net.dial(to.clone());
            async { dialling.await.map(TokioIo::new) }
        });
        let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
        Caller { channel: endpoint.connect_with_connector_lazy(dial), token: None, proof: None }
    }

    pub fn with_token(&self, token: &str) -> Caller {
        Caller { token: Some(token.to_owned()), ..self.clone() }
    }

    pub async fn login(&self, user: &str, password: &str) -> Caller {
        let answer = self.call("Authenticate", json!({ "name": user, "password": password })).await.served();
        self.with_token(answer["token"].as_str().unwrap())
    }

    /// Sends one message. A stream of requests stays open after it.
    pub async fn open(&self, name: &str, request: Value) -> Answers {
        let method = method(name);
        let message = DynamicMessage::deserialize(method.input(), encoded(request, &method)).expect(name);
        let rest = stream::pending().take(method.is_client_streaming().into());
        let mut request = Request::new(stream::iter([message]).chain(rest));
        request.set_timeout(4 * SOON);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        if let Some(proof) = &self.proof {
            request
                .metadata_mut()
                .insert_bin("quorate-password-bin", MetadataValue::from_bytes(proof.as_bytes()));
        }
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.expect("a connection");
        let answers = grpc.streaming(request, path.parse().unwrap(), Codec::new(&method)).await;
        Answers(answers.map(tonic::Response::into_inner))
    }

    /// Returns the first answer.
    pub async fn call(&self, name: &str, request: Value) -> Answer {
        self.open(name, request).await.next().await
    }

    /// Calls a method through the gateway, and returns the first answer. Its bytes stay in base64.
    pub async fn post(&self, path: &str, name: &str, request: Value) -> Answer {
        let mut post = http::Request::post(path);
        if let Some(token) = &self.token {
            post = post.header("authorization", token);
        }
        let post = post.body(Body::new(encoded(request, &method(name)).to_string())).unwrap();
        let response = match self.channel.clone().oneshot(post).await {
            Ok(response) => response,
            Err(error) => return Answer(json!({ "failed": format!("{error:?}") })),
        };
        let (is_ok, mut body, mut text) = (response.status().is_success(), response.into_body(), Vec::new());
        loop {
            let frame = timeout(SOON, body.frame()).await.expect("an answer").expect("more").unwrap();
            text.extend(frame.into_data().unwrap());
            if let Some(Ok(first)) = serde_json::Deserializer::from_slice(&text).into_iter::<Value>().next() {
                return Answer(if is_ok { first } else { json!({ "failed": first }) });
            }
        }
    }
}

fn encoded(request: Value, method: &MethodDescriptor) -> Value {
    convert_bytes(request, &method.input(), &|text| BASE64.encode(text))
}

/// Converts every field of a message that has the type `bytes`.
fn convert_bytes(json: Value, message: &MessageDescriptor, convert: &dyn Fn(&str) -> String) -> Value {
    let Value::Object(fields) = json else { return json };
    let field = |(name, value): (String, Value)| {
        let kind = message.get_field_by_name(&name).map(|field| field.kind());
        let one = |value: Value| match &kind {
            Some(Kind::Bytes) => convert(value.as_str().unwrap()).into(),
            Some(Kind::Message(nested)) => convert_bytes(value, nested, convert),
            _ => value,
        };
        match value {
            Value::Array(values) => (name, values.into_iter().map(one).collect()),
            value => (name, one(value)),
        }
    };
    Value::Object(fields.into_iter().map(field).collect())
}
