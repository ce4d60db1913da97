//! Reads the HTTP API under `/v1/` from the OpenAPI document that a member serves. The tests in `api::rest` check
//! that members behave as the document says.

use yaml_rust2::{Yaml, YamlLoader};

use super::Names;
use crate::support::{cluster::Cluster, http};

/// Returns the operations, with their parameters, status codes and JSON fields. Releases before 0.1.1 have none.
pub async fn names(cluster: &Cluster) -> Names {
    let Ok((200, text)) = http::request(cluster.client_addr(1), "GET", "/v1/openapi.yaml").await else {
        return Names::new();
    };
    let document = &YamlLoader::load_from_str(&text).unwrap()[0];
    let mut reader = Reader { document, names: Names::new() };
    for (path, route) in fields(&document["paths"]) {
        for (method, operation) in fields(route).filter(|(method, _)| *method != "parameters") {
            reader.add_operation(format!("http {} {path}", method.to_uppercase()), route, operation);
        }
    }
    reader.names
}

struct Reader<'a> {
    document: &'a Yaml,
    names: Names,
}

impl<'a> Reader<'a> {
    fn add_operation(&mut self, name: String, route: &'a Yaml, operation: &'a Yaml) {
        for parameter in items(&route["parameters"]).chain(items(&operation["parameters"])) {
            let parameter = self.resolve(parameter);
            let [location, key] = ["in", "name"].map(|field| parameter[field].as_str().unwrap());
            self.add_schema(&format!("{name} {location} {key}"), &parameter["schema"]);
            // In a URL, an integer is a string of digits.
            if self.resolve(&parameter["schema"])["type"].as_str() == Some("integer") {
                self.names.insert(format!("{name} {location} {key}: string"));
            }
        }
        self.add_body(&format!("{name} request"), &operation["requestBody"]);
        for (status, response) in fields(&operation["responses"]) {
            self.add_body(&format!("{name} {status}"), response);
        }
        // Generated clients name their methods after the operation ids.
        self.names.insert(format!("{name} is {}", operation["operationId"].as_str().unwrap()));
    }

    fn add_body(&mut self, name: &str, body: &'a Yaml) {
        self.add_schema(
            &format!("{name} body"),
            &self.resolve(body)["content"]["application/json"]["schema"],
        );
    }

    /// Adds the types and the listed values of a schema, and of every field in it.
    fn add_schema(&mut self, name: &str, schema: &'a Yaml) {
        let schema = self.resolve(schema);
        let types = Vec::from_iter(items(&schema["type"]).chain([&schema["type"]]).filter_map(Yaml::as_str));
        self.names.extend(types.iter().map(|kind| format!("{name}: {kind}")));
        self.names
            .extend(items(&schema["enum"]).filter_map(Yaml::as_str).map(|value| format!("{name} = {value}")));
        fields(&schema["properties"])
            .for_each(|(key, field)| self.add_schema(&format!("{name}.{key}"), field));
        items(&schema["oneOf"]).for_each(|choice| self.add_schema(name, choice));
        if types.contains(&"array") {
            self.add_schema(&format!("{name}[]"), &schema["items"]);
        }
    }

    fn resolve(&self, part: &'a Yaml) -> &'a Yaml {
        let Some(target) = part["$ref"].as_str() else { return part };
        self.resolve(target.split('/').skip(1).fold(self.document, |parent, key| &parent[key]))
    }
}

fn items(list: &Yaml) -> impl Iterator<Item = &Yaml> {
    list.as_vec().into_iter().flatten()
}

fn fields(object: &Yaml) -> impl Iterator<Item = (&str, &Yaml)> {
    object.as_hash().into_iter().flatten().map(|(name, value)| (name.as_str().unwrap(), value))
}
