//! The conformance suite's text format for requests and responses: `name=value` for a scalar field and
//! `name{…}` for a nested message. Revisions are relative to the start of a scenario, as in `+3`.
//! Server-generated values are replaced by placeholders, such as `<hash>` and `lease-1`.

use std::{iter::Peekable, str::Chars, sync::LazyLock};

use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    ReflectMessage, Value,
};
use tonic::{
    Status,
    codec::{DecodeBuf, Decoder, EncodeBuf, Encoder},
};

const REVISIONS: [&str; 10] = [
    "revision",
    "create_revision",
    "mod_revision",
    "compact_revision",
    "rev",
    "min_mod_revision",
    "max_mod_revision",
    "min_create_revision",
    "max_create_revision",
    "start_revision",
];
/// Fields whose values vary between servers. Only their presence is compared.
const CHOSEN_BY_SERVER: [&str; 10] = [
    "version",
    "dbSize",
    "leader",
    "raftIndex",
    "raftTerm",
    "raftAppliedIndex",
    "dbSizeInUse",
    "hash",
    "peerURLs",
    "clientURLs",
];
/// Fields that exist only in newer etcd releases. They are not compared.
const NEWER: [&str; 4] = ["storageVersion", "dbSizeQuota", "downgradeInfo", "hash_revision"];
/// Lists without a defined order.
const UNORDERED: [&str; 3] = ["keys", "leases", "alarms"];

pub fn pool() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(quorate_etcd_proto::DESCRIPTORS).expect("valid descriptors"));
    &POOL
}

/// The values that the placeholders stand for in this run.
#[derive(Default)]
pub struct Names {
    /// The revision at the start of the scenario, which is `+0`.
    pub start: i64,
    pub member: u64,
    /// The ids of `lease-1`, `lease-2`, ….
    leases: Vec<i64>,
}

impl Names {
    /// Records the lease id if the cluster generated one for this request.
    pub fn learn(&mut self, request: &DynamicMessage, answer: &DynamicMessage) {
        let is_grant = request.descriptor().name() == "LeaseGrantRequest";
        if is_grant && request.get_field_by_name("ID").expect("a field").as_i64() == Some(0) {
            self.leases.push(answer.get_field_by_name("ID").expect("a field").as_i64().expect("a number"));
        }
    }

    fn pairs(&self) -> impl Iterator<Item = (String, i64)> {
        let lease = |(number, id): (usize, &i64)| (format!("lease-{}", number + 1), *id);
        self.leases.iter().enumerate().map(lease).chain([("member-1".to_owned(), self.member as i64)])
    }
}

/// Parses `Service.Method field=value …`.
pub fn request(text: &str, names: &Names) -> (MethodDescriptor, DynamicMessage) {
    let (method, fields) = text.split_once(' ').unwrap_or((text, ""));
    let (service, method) = method.split_once('.').expect("a service and a method");
    let service = pool().services().find(|found| found.name() == service).expect("a service");
    let method = service.methods().find(|found| found.name() == method).expect("a method");
    let mut parser = Parser { text: fields.chars().peekable(), names };
    let message = parser.message(method.input());
    (method, message)
}

struct Parser<'a> {
    text: Peekable<Chars<'a>>,
    names: &'a Names,
}

impl Parser<'_> {
    fn until(&mut self, ends: &[char]) -> String {
        let mut word = String::new();
        while let Some(next) = self.text.next_if(|next| !ends.contains(next)) {
            word.push(next);
        }
        word
    }

    fn message(&mut self, descriptor: MessageDescriptor) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        loop {
            while self.text.next_if_eq(&' ').is_some() {}
            if matches!(self.text.peek(), None | Some('}')) {
                self.text.next();
                return message;
            }
            let name = self.until(&['=', '{']);
            let field = descriptor.get_field_by_name(&name).unwrap_or_else(|| panic!("no field {name}"));
            let value = match (self.text.next(), field.kind()) {
                (Some('{'), Kind::Message(nested)) => Value::Message(self.message(nested)),
                _ => self.scalar(&field),
            };
            if field.is_list() {
                message.get_field_mut(&field).as_list_mut().expect("a list").push(value);
            } else {
                message.set_field(&field, value);
            }
        }
    }

    fn scalar(&mut self, field: &FieldDescriptor) -> Value {
        let quote = self.text.next_if(|next| *next == '\'' || *next == '"');
        if let Some(quote) = quote {
            let bytes = self.quoted(quote);
            return match field.kind() {
                Kind::String => Value::String(String::from_utf8(bytes).expect("text")),
                _ => Value::Bytes(bytes.into()),
            };
        }
        let word = self.until(&[' ', '}']);
        match field.kind() {
            Kind::Bool => Value::Bool(word == "true"),
            Kind::Enum(names) => Value::EnumNumber(names.get_value_by_name(&word).expect("a value").number()),
            kind => {
                let number = self.number(&word);
                if kind == Kind::Uint64 { Value::U64(number as u64) } else { Value::I64(number) }
            }
        }
    }

    fn number(&self, word: &str) -> i64 {
        let named = self.names.pairs().find(|(name, _)| name == word);
        match (named, word.strip_prefix('+')) {
            (Some((_, id)), _) => id,
            (None, Some(offset)) => self.names.start + offset.parse::<i64>().expect("an offset"),
            (None, None) => word.parse().unwrap_or_else(|_| panic!("{word} is not a number")),
        }
    }

    /// Parses the contents of a Python bytes literal, up to the closing `quote`.
    fn quoted(&mut self, quote: char) -> Vec<u8> {
        let mut bytes = Vec::new();
        while let Some(next) = self.text.next_if(|next| *next != quote) {
            match next {
                '\\' => match self.text.next() {
                    Some('x') => {
                        let digits: String = self.text.by_ref().take(2).collect();
                        bytes.push(u8::from_str_radix(&digits, 16).expect("two digits"));
                    }
                    Some('n') => bytes.push(b'\n'),
                    other => bytes.extend(other.map(|other| other as u8)),
                },
                next => bytes.push(next as u8),
            }
        }
        self.text.next();
        let mut text = String::from_utf8_lossy(&bytes).into_owned();
        for (name, id) in self.names.pairs() {
            text = text.replace(&name, &format!("{id:x}"));
        }
        if text.as_bytes() == bytes || text.contains('\u{fffd}') { bytes } else { text.into() }
    }
}

/// Formats a response as one line for its scalar fields and one for each nested message.
pub fn answer(message: &DynamicMessage, names: &Names, without_leases: bool) -> String {
    let format = Format { names, without_leases };
    let (plain, nested) = format.parts(message);
    let first = Some(plain.join(" ")).filter(|plain| !plain.is_empty());
    let mut lines: Vec<(String, usize)> = Vec::new();
    for line in first.into_iter().chain(nested) {
        match lines.last_mut() {
            Some((last, count)) if *last == line => *count += 1,
            _ => lines.push((line, 1)),
        }
    }
    let line = |(line, count)| if count == 1 { line } else { format!("{line} x{count}") };
    let text = lines.into_iter().map(line).collect::<Vec<_>>().join("\n");
    if text.is_empty() { "(empty)".to_owned() } else { text }
}

pub fn error(status: &Status) -> String {
    let code = format!("{:?}", status.code());
    let mut name = String::new();
    for letter in code.chars() {
        name.push_str(if letter.is_uppercase() && !name.is_empty() { "_" } else { "" });
        name.push(letter.to_ascii_uppercase());
    }
    format!("error {name}: {}", status.message())
}

struct Format<'a> {
    names: &'a Names,
    /// Whether to omit lease ids. etcd releases differ on whether keys-only reads return them.
    without_leases: bool,
}

impl Format<'_> {
    /// Formats the scalar fields and the nested messages separately.
    fn parts(&self, message: &DynamicMessage) -> (Vec<String>, Vec<String>) {
        let (mut plain, mut nested) = (Vec::new(), Vec::new());
        let granted = message.get_field_by_name("grantedTTL").and_then(|ttl| ttl.as_i64()).unwrap_or(0);
        for (field, value) in message.fields() {
            let name = field.name();
            if NEWER.contains(&name) || (self.without_leases && name == "lease") {
                continue;
            }
            let is_message = matches!(field.kind(), Kind::Message(_));
            let mut items: Vec<String> = match value {
                Value::Message(header) if name == "header" => vec![self.header(header)],
                Value::List(items) => items.iter().map(|item| self.item(&field, item, granted)).collect(),
                value => vec![self.item(&field, value, granted)],
            };
            if UNORDERED.contains(&name) {
                items.sort();
            }
            if is_message && name != "header" { nested.extend(items) } else { plain.extend(items) }
        }
        (plain, nested)
    }

    fn item(&self, field: &FieldDescriptor, value: &Value, granted: i64) -> String {
        let name = field.name();
        match value {
            Value::Message(message) => {
                let (plain, nested) = self.parts(message);
                format!("{name}{{{}}}", [plain, nested].concat().join(" "))
            }
            Value::EnumNumber(number) => {
                let Kind::Enum(names) = field.kind() else { panic!("{name} is not an enum") };
                format!("{name}={}", names.get_value(*number).expect("a known value").name())
            }
            _ if CHOSEN_BY_SERVER.contains(&name) && field.parent_message().name() != "KeyValue" => {
                format!("{name}=<{name}>")
            }
            _ if name == "name" && field.parent_message().name() == "Member" => "name=<name>".to_owned(),
            value => format!("{name}={}", self.scalar(name, value, granted)),
        }
    }

    fn scalar(&self, name: &str, value: &Value, granted: i64) -> String {
        match value {
            Value::Bytes(bytes) => self.data(bytes),
            Value::String(text) => self.data(text.as_bytes()),
            Value::Bool(value) => value.to_string(),
            value => {
                let number = value.as_i64().or(value.as_u64().map(|id| id as i64)).expect("a number");
                match self.names.pairs().find(|(_, id)| *id == number) {
                    _ if REVISIONS.contains(&name) => self.revision(number),
                    _ if name == "TTL" && (1..=granted).contains(&number) => "<left>".to_owned(),
                    Some((known, _)) => known,
                    None => number.to_string(),
                }
            }
        }
    }

    /// Formats a header. Headers nested in a transaction have only a revision.
    fn header(&self, header: &DynamicMessage) -> String {
        let number = |name| header.get_field_by_name(name).expect("a field").into_owned();
        let revision = self.revision(number("revision").as_i64().expect("a number"));
        let is_full = number("cluster_id").as_u64() != Some(0);
        if is_full { format!("header {revision}") } else { format!("revision {revision}") }
    }

    fn revision(&self, revision: i64) -> String {
        if revision > 0 { format!("{:+}", revision - self.names.start) } else { revision.to_string() }
    }

    fn data(&self, bytes: &[u8]) -> String {
        let mut text: String = bytes.escape_ascii().to_string();
        for (name, id) in self.names.pairs() {
            text = text.replace(&format!("{id:x}"), &name);
        }
        format!("'{text}'")
    }
}

pub fn leases(answer: &DynamicMessage) -> Vec<i64> {
    let leases = answer.get_field_by_name("leases").expect("a field");
    let id = |lease: &Value| lease.as_message()?.get_field_by_name("ID")?.as_i64();
    leases.as_list().expect("a list").iter().filter_map(id).collect()
}

fn header_of(answer: &DynamicMessage) -> DynamicMessage {
    answer.get_field_by_name("header").expect("a field").as_message().expect("a header").clone()
}

pub fn revision(answer: &DynamicMessage) -> i64 {
    header_of(answer).get_field_by_name("revision").expect("a field").as_i64().expect("a number")
}

pub fn member(answer: &DynamicMessage) -> u64 {
    header_of(answer).get_field_by_name("member_id").expect("a field").as_u64().expect("a number")
}

/// Encodes requests and decodes responses for one method.
pub struct Codec(MessageDescriptor);

impl Codec {
    pub fn new(method: &MethodDescriptor) -> Codec {
        Codec(method.output())
    }
}

impl tonic::codec::Codec for Codec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Codec;
    type Decoder = Codec;

    fn encoder(&mut self) -> Codec {
        Codec(self.0.clone())
    }

    fn decoder(&mut self) -> Codec {
        Codec(self.0.clone())
    }
}

impl Encoder for Codec {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for Codec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.0.clone(), buffer);
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}
