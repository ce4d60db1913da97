//! Hides the types of a unary RPC from tonic, whose request path would otherwise be compiled once for each RPC.
//!
//! `tools/codegen` makes the generated clients and servers call these functions.

use std::any::Any;

use futures::{FutureExt, future::BoxFuture};
use tonic::{
    Request, Response, Status,
    body::Body,
    client::{self, GrpcService},
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{Body as HttpBody, StdError, http},
    server::{self, UnaryService},
};

/// Makes a call, like [`client::Grpc::unary`].
pub async fn call<T, C>(
    grpc: &mut client::Grpc<T>,
    request: Request<C::Encode>,
    path: http::uri::PathAndQuery,
    codec: C,
) -> Result<Response<C::Decode>, Status>
where
    T: GrpcService<Body, ResponseBody: HttpBody<Error: Into<StdError>> + Send + 'static>,
    C: MessageCodec,
{
    let response = grpc.unary(request.map(AnyMessage::new), path, AnyCodec::of(&codec)).await?;
    Ok(response.map(AnyMessage::typed))
}

/// Answers a call, like [`server::Grpc::unary`]. `grpc` must have been built from `_codec`.
pub async fn answer<C, S, B>(
    mut grpc: server::Grpc<AnyCodec>,
    _codec: C,
    mut method: S,
    request: http::Request<B>,
) -> http::Response<Body>
where
    C: MessageCodec,
    S: UnaryService<C::Decode, Response = C::Encode, Future: Send + 'static> + Send + 'static,
    B: HttpBody<Error: Into<StdError> + Send> + Send + 'static,
{
    let handle = move |request: Request<AnyMessage>| {
        let response = method.call(request.map(AnyMessage::typed));
        response.map(|response| Ok(response?.map(AnyMessage::new))).boxed()
    };
    grpc.unary(AnyMethod(Box::new(handle)), request).await
}

/// A codec of the generated code.
pub trait MessageCodec: Codec<Encode: Sync, Decode: Sync> + Default {}

impl<C: Codec<Encode: Sync, Decode: Sync> + Default> MessageCodec for C {}

/// A request or a response of any RPC.
pub struct AnyMessage(Box<dyn Any + Send + Sync>);

impl AnyMessage {
    fn new<M: Any + Send + Sync>(message: M) -> AnyMessage {
        AnyMessage(Box::new(message))
    }

    fn typed<M: Any>(self) -> M {
        *self.0.downcast().expect("the message belongs to the same RPC")
    }
}

/// Encodes and decodes the messages of one RPC. A unary call has one message each way, so this needs no state.
#[derive(Clone, Copy)]
pub struct AnyCodec {
    encode: fn(AnyMessage, &mut EncodeBuf<'_>) -> Result<(), Status>,
    decode: fn(&mut DecodeBuf<'_>) -> Result<Option<AnyMessage>, Status>,
    encode_buffer: BufferSettings,
    decode_buffer: BufferSettings,
}

impl AnyCodec {
    /// Hides the type of a codec.
    pub fn of<C: MessageCodec>(_codec: &C) -> AnyCodec {
        AnyCodec {
            encode: |message, buffer| C::default().encoder().encode(message.typed(), buffer),
            decode: |buffer| Ok(C::default().decoder().decode(buffer)?.map(AnyMessage::new)),
            encode_buffer: C::default().encoder().buffer_settings(),
            decode_buffer: C::default().decoder().buffer_settings(),
        }
    }
}

impl Codec for AnyCodec {
    type Encode = AnyMessage;
    type Decode = AnyMessage;
    type Encoder = AnyCodec;
    type Decoder = AnyCodec;

    fn encoder(&mut self) -> AnyCodec {
        *self
    }

    fn decoder(&mut self) -> AnyCodec {
        *self
    }
}

impl Encoder for AnyCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, message: AnyMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (self.encode)(message, buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.encode_buffer
    }
}

impl Decoder for AnyCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<AnyMessage>, Status> {
        (self.decode)(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.decode_buffer
    }
}

type AnyReply = BoxFuture<'static, Result<Response<AnyMessage>, Status>>;

struct AnyMethod(Box<dyn FnMut(Request<AnyMessage>) -> AnyReply + Send>);

impl UnaryService<AnyMessage> for AnyMethod {
    type Response = AnyMessage;
    type Future = AnyReply;

    fn call(&mut self, request: Request<AnyMessage>) -> AnyReply {
        (self.0)(request)
    }
}
