//! Generates Rust code from the protobuf files. Run it with `make proto`.
//!
//! The generated code is committed, so a build needs neither `protoc` nor this program and its dependencies.
//! This program also writes a checksum of the protobuf files, which a test uses to detect outdated code.

use std::{error::Error, fs, path::Path};

use protox::prost_reflect::prost::Message;

/// All protobuf files, sorted: the checksum depends on the order.
const PROTOS: [&str; 15] = [
    "etcd/auth.proto",
    "etcd/kv.proto",
    "etcd/rpc.proto",
    "etcd/v3election.proto",
    "etcd/v3lock.proto",
    "quorate/internal/command.proto",
    "quorate/internal/peer.proto",
    "quorate/v1/auth.proto",
    "quorate/v1/cluster.proto",
    "quorate/v1/common.proto",
    "quorate/v1/kv.proto",
    "quorate/v1/lease.proto",
    "quorate/v1/lock.proto",
    "quorate/v1/maintenance.proto",
    "quorate/v1/watch.proto",
];

/// The prefix of the internal files, which import messages from the public ones.
const INTERNAL: &str = "quorate/internal/";

/// The messages with a password or a token. Their `Debug` is written by hand, and hides it.
const SECRETS: [&str; 3] =
    [".quorate.v1.LoginRequest", ".quorate.v1.LoginResponse", ".quorate.v1.UserPassword"];

const PUBLIC_DIR: &str = "crates/common/src/pb/generated";
const INTERNAL_DIR: &str = "crates/raft/src/generated";
const ETCD_DIR: &str = "crates/etcd-proto/src/generated";

/// The packages of the etcd API.
const ETCD_PACKAGES: [&str; 5] = ["authpb", "etcdserverpb", "mvccpb", "v3electionpb", "v3lockpb"];

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (protos, out) = (root.join("proto"), root.join("target/generated"));
    fs::create_dir_all(&out)?;
    let generate = |prefix: &str, codec: &str, has_client: bool| -> Result<_, Box<dyn Error>> {
        let files = PROTOS.iter().copied().filter(|proto| proto.starts_with(prefix));
        let descriptors = protox::compile(files, [&protos])?;
        let settings = tonic_prost_build::configure().bytes(".").btree_map(".").codec_path(codec);
        let settings = settings.build_client(has_client).skip_debug(SECRETS);
        let settings = match prefix {
            INTERNAL => settings.extern_path(".quorate.v1", "::quorate_common::pb::v1"),
            _ => settings,
        };
        settings.out_dir(&out).compile_fds(descriptors.clone())?;
        Ok(descriptors)
    };
    generate(INTERNAL, "crate::codec::PeerCodec", true)?;
    let public = generate("quorate/v1/", "crate::pb::codec::Codec", true)?;
    let etcd = generate("etcd/", "crate::codec::Codec", false)?;

    let install = |package: &str, dir: &str, unary: &str| -> Result<(), Box<dyn Error>> {
        let file = format!("{package}.rs");
        let code = fs::read_to_string(out.join(&file))?;
        Ok(fs::write(root.join(dir).join(&file), share_unary_path(&code, unary)?)?)
    };
    install("quorate.v1", PUBLIC_DIR, "crate::pb::unary")?;
    install("quorate.internal", INTERNAL_DIR, "quorate_common::pb::unary")?;
    for package in ETCD_PACKAGES {
        install(package, ETCD_DIR, "quorate_common::pb::unary")?;
    }

    // The descriptors are used for server reflection and by the etcd API's JSON gateway.
    fs::write(root.join(PUBLIC_DIR).join("descriptors.bin"), public.encode_to_vec())?;
    fs::write(root.join(ETCD_DIR).join("descriptors.bin"), etcd.encode_to_vec())?;

    let mut checksum = crc32fast::Hasher::new();
    for proto in PROTOS {
        checksum.update(&fs::read(protos.join(proto))?);
    }
    fs::write(root.join("proto/CHECKSUM"), format!("{:08x}\n", checksum.finalize()))?;
    Ok(())
}

/// Sends all unary calls of the generated `code` through `module`, so that they share one copy of tonic's request path.
fn share_unary_path(code: &str, module: &str) -> Result<String, &'static str> {
    let code = code.replace("self.inner.unary(", &format!("{module}::call(&mut self.inner, "));

    let mut shared = String::new();
    let mut rest = code.as_str();
    while let Some((before, after)) = rest.split_once("grpc.unary(method, req)") {
        let (head, settings) = before
            .rsplit_once("mut grpc = tonic::server::Grpc::new(codec)")
            .ok_or("tonic generates its servers differently: update share_unary_path")?;
        shared += &format!("{head}grpc = tonic::server::Grpc::new({module}::AnyCodec::of(&codec)){settings}");
        shared += &format!("{module}::answer(grpc, codec, method, req)");
        rest = after;
    }
    Ok(shared + rest)
}
