//! Compares the OpenAPI file with what a member takes and answers.

use std::{collections::BTreeSet, sync::LazyLock};

use serde_json::{Value, json};
use yaml_rust2::{Yaml, YamlLoader};

use super::{Answer, member};
use crate::support::needs;

const TEXT: &str = include_str!("../../../../crates/api/src/rest/openapi.yaml");

static FILE: LazyLock<Value> = LazyLock::new(|| to_json(&YamlLoader::load_from_str(TEXT).unwrap()[0]));

fn to_json(yaml: &Yaml) -> Value {
    match yaml {
        Yaml::Hash(fields) => {
            fields.iter().map(|(name, value)| (name.as_str().unwrap(), to_json(value))).collect()
        }
        Yaml::Array(items) => items.iter().map(to_json).collect(),
        Yaml::Integer(number) => json!(number),
        Yaml::Boolean(flag) => json!(flag),
        text => json!(text.as_str().unwrap()),
    }
}

fn resolve(part: &Value) -> &Value {
    part["$ref"].as_str().map_or(part, |target| resolve(FILE.pointer(&target[1..]).expect(target)))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn fields(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}

fn schema_of(body: &Value) -> &Value {
    resolve(&resolve(body)["content"]["application/json"]["schema"])
}

/// Returns each operation, with its method and its path up to the first parameter.
pub fn operations() -> impl Iterator<Item = (String, &'static Value)> {
    fields(&FILE["paths"]).flat_map(|(path, methods)| {
        let path = path.split('{').next().unwrap();
        let methods = fields(methods).filter(|(method, _)| *method != "parameters");
        methods.map(move |(method, operation)| (format!("{} {path}", method.to_uppercase()), operation))
    })
}

pub fn operation_of(request: &str) -> Option<&'static Value> {
    operations().find_map(|(route, operation)| request.starts_with(&route).then_some(operation))
}

/// Panics unless the file describes this answer to the request.
pub fn check(request: &str, answer: &Answer) {
    let listed =
        operation_of(request).and_then(|operation| operation["responses"].get(answer.status.to_string()));
    let schema = schema_of(listed.unwrap_or(&FILE["components"]["responses"]["Failure"]));
    assert!(fits(&answer.json, schema), "{request}: {} does not fit {schema}", answer.json);
}

/// Unlike JSON Schema, this allows no field that the schema leaves out.
fn fits(value: &Value, schema: &Value) -> bool {
    let schema = resolve(schema);
    if let Some(choices) = schema.get("oneOf") {
        return items(choices).any(|choice| fits(value, choice));
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    items(&schema["type"]).chain([&schema["type"]]).any(|allowed| allowed == kind)
        && schema.get("enum").is_none_or(|all| items(all).any(|allowed| allowed == value))
        && items(&schema["required"]).all(|name| value.get(name.as_str().unwrap()).is_some())
        && items(value).all(|item| fits(item, &schema["items"]))
        && fields(value).all(|(name, field)| fits(field, &schema["properties"][name]))
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn each_route_takes_exactly_the_arguments_in_the_file() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    assert_eq!(curl.call("GET /v1/openapi.yaml").ok(), TEXT);
    for (route, operation) in operations() {
        let (answer, described): (_, BTreeSet<_>) = match operation.get("requestBody") {
            Some(body) => (
                curl.send(&route, json!({ "typo": 1 })),
                fields(&schema_of(body)["properties"]).map(|(name, _)| name).collect(),
            ),
            None => (
                curl.call(&format!("{route}?typo=1")),
                items(&operation["parameters"]).filter_map(|parameter| parameter["name"].as_str()).collect(),
            ),
        };
        let message = answer.fails(400, "invalid");
        let (_, expected) = message.split_once("unknown field `typo`").expect(&message);
        assert_eq!(BTreeSet::from_iter(expected.split('`').skip(1).step_by(2)), described, "{route}");
    }
    curl.call("GET /v1/keys/a").fails(404, "no_route");
    assert!(curl.call("POST /v1/kv/a").fails(405, "wrong_method").contains("PUT"));
}

/// Generators choose 32 bits for an integer without a format, and ignore the format in a list of types.
#[test_tag::tag(slow)]
#[test]
fn generated_clients_get_64_bits_for_each_integer() {
    fn assert_wide(part: &Value) {
        assert!(items(&part["type"]).all(|kind| kind != "integer"), "use oneOf: {part}");
        assert!(part["type"] != "integer" || part["format"] == "int64", "add a format: {part}");
        items(part).chain(fields(part).map(|(_, field)| field)).for_each(assert_wide);
    }
    assert_wide(&FILE);
}

/// A generated client would send the name of a union's type instead of its value.
#[test_tag::tag(slow)]
#[test]
fn each_parameter_has_one_type() {
    for (route, operation) in operations() {
        for parameter in items(&operation["parameters"]) {
            assert!(resolve(&parameter["schema"])["type"].is_string(), "{route}: {parameter}");
        }
    }
}
