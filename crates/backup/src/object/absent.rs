//! Stands in for this module in a build without the feature `cloud`. No value of these types can exist, so the
//! rest of the crate needs no conditional code.

use std::io;

use bytes::Bytes;

#[derive(Clone, Debug)]
pub struct Object(!);

impl Object {
    pub fn child(&self, _name: &str) -> Object {
        match self.0 {}
    }

    pub fn explain(&self, _error: io::Error) -> io::Error {
        match self.0 {}
    }

    pub async fn names(&self, _prefix: &str) -> io::Result<Vec<String>> {
        match self.0 {}
    }

    pub async fn create(&self, _content: String) -> io::Result<bool> {
        match self.0 {}
    }

    pub async fn delete(&self) -> io::Result<()> {
        match self.0 {}
    }
}

pub struct Upload(!);

impl Upload {
    pub async fn begin(object: &Object) -> io::Result<Upload> {
        match object.0 {}
    }

    pub async fn put(&mut self, _part: Bytes) -> io::Result<()> {
        match self.0 {}
    }

    pub async fn complete(&mut self) -> io::Result<()> {
        match self.0 {}
    }

    pub async fn abort(self) -> io::Result<()> {
        match self.0 {}
    }
}

#[derive(Clone)]
pub struct Download(!);

impl Download {
    pub async fn of(object: Object) -> io::Result<Download> {
        match object.0 {}
    }

    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        match self.0 {}
    }
}
