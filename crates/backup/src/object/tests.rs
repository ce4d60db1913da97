//! Tests of backups in an object store, against a store in memory.

use std::{
    fmt,
    future::{pending, ready},
    io::Read,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart, list::PaginatedListResult,
    memory::InMemory,
};
use quorate_common::env::blocking;
use tokio::{
    task::yield_now,
    time::{Instant, advance, sleep},
};
use tonic::async_trait;

use super::{download::RANGE_BYTES, *};
use crate::{BackupReader, Location, SaveError, Sink, location::Place, reader::PartReader, save};

/// A store with the limits of a real one.
#[derive(Debug)]
struct Bucket {
    objects: InMemory,
    /// The number of bytes after which a response times out.
    response_bytes_max: AtomicUsize,
    /// The number of uploads that are neither complete nor aborted.
    uploads: Arc<AtomicUsize>,
    /// How many seconds the upload of a part takes.
    part_seconds: AtomicUsize,
}

#[derive(Debug)]
struct Upload {
    parts: Box<dyn MultipartUpload>,
    uploads: Arc<AtomicUsize>,
    part_seconds: usize,
}

fn failure(why: &'static str) -> object_store::Error {
    object_store::Error::Generic { store: "test", source: why.into() }
}

impl fmt::Display for Bucket {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.objects.fmt(formatter)
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let response = self.objects.get_opts(path, options).await?;
        let (meta, range) = (response.meta.clone(), response.range.clone());
        let mut body = response.bytes().await?;
        let sent = body.split_to(body.len().min(self.response_bytes_max.load(SeqCst)));
        let timeout = (!body.is_empty()).then(|| Err(failure("timed out")));
        let payload = GetResultPayload::Stream(stream::iter([Ok(sent)].into_iter().chain(timeout)).boxed());
        Ok(GetResult { payload, meta, range, attributes: Default::default(), extensions: Default::default() })
    }

    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.objects.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.uploads.fetch_add(1, SeqCst);
        let (parts, part_seconds) = (self.objects.put_multipart(path).await?, self.part_seconds.load(SeqCst));
        Ok(Box::new(Upload { parts, uploads: self.uploads.clone(), part_seconds }))
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(paths)
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(directory)
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        Err(failure("the directory contains a name that cannot be parsed"))
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}

#[async_trait]
impl PaginatedListStore for Bucket {
    /// Returns one object per page.
    async fn list_paginated(
        &self,
        prefix: Option<&str>,
        options: PaginatedListOptions,
    ) -> Result<PaginatedListResult> {
        let mut objects: Vec<_> = self.list(None).try_collect().await?;
        objects.retain(|object| {
            let name = object.location.as_ref();
            name.starts_with(prefix.unwrap_or_default()) && Some(name) > options.page_token.as_deref()
        });
        let page_token = (objects.len() > 1).then(|| objects[0].location.to_string());
        objects.truncate(1);
        let result = ListResult { objects, common_prefixes: Vec::new(), extensions: Default::default() };
        Ok(PaginatedListResult { result, page_token })
    }
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, part: PutPayload) -> UploadPart {
        let stored = self.parts.put_part(part);
        sleep(Duration::from_secs(self.part_seconds as u64)).then(|()| stored).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.uploads.fetch_sub(1, SeqCst);
        self.parts.complete().await
    }

    async fn abort(&mut self) -> Result<()> {
        self.uploads.fetch_sub(1, SeqCst);
        self.parts.abort().await
    }
}

/// Returns an empty bucket, and a directory in it.
fn bucket() -> (Arc<Bucket>, Location) {
    let (objects, response_bytes_max) = (InMemory::new(), usize::MAX.into());
    let bucket =
        Arc::new(Bucket { objects, response_bytes_max, uploads: Arc::default(), part_seconds: 0.into() });
    let (store, uploads) = (bucket.clone(), bucket.clone());
    let place = Place::Object(Object { store, uploads, path: "backups".into(), ignored: Ignored::default() });
    (bucket, Location { place, shown: "s3://bucket/backups".to_owned() })
}

/// Returns content that spans three ranges, no two of which are equal.
fn content(seed: u8) -> Bytes {
    let pattern: Vec<_> = (0..251).map(|byte: u8| byte ^ seed).collect();
    pattern.repeat(2 * RANGE_BYTES as usize / 250).into()
}

async fn upload(file: &Location, content: Bytes) {
    let sink = Sink::open(file).await.expect("an upload");
    let verify = |mut parts| Ok(io::copy(&mut parts, &mut io::sink())?);
    save(stream::iter([Ok(content)]).boxed(), sink, verify, pending()).await.expect("a backup");
}

async fn open(file: &Location) -> BackupReader {
    let file = file.clone();
    blocking(move || BackupReader::open(&file)).await.expect("no panic").expect("an object")
}

/// Reads up to `bytes_max` bytes.
async fn read(mut source: BackupReader, bytes_max: u64) -> io::Result<(BackupReader, Vec<u8>)> {
    let reading = blocking(move || {
        let mut read = Vec::new();
        source.by_ref().take(bytes_max).read_to_end(&mut read).map(|_| (source, read))
    });
    reading.await.expect("no panic")
}

#[tokio::test]
async fn an_object_is_read_although_no_request_can_fetch_all_of_it() {
    let (bucket, directory) = bucket();
    let file = directory.file("large");
    upload(&file, content(0)).await;
    let mut source = open(&file).await;
    for response_bytes_max in [RANGE_BYTES as usize, 300_001] {
        bucket.response_bytes_max.store(response_bytes_max, SeqCst);
        let whole;
        (source, whole) = read(source, u64::MAX).await.expect("the object");
        assert!(whole == content(0), "responses of {response_bytes_max} bytes");
        source.rewind().expect("the beginning");
    }
    bucket.response_bytes_max.store(0, SeqCst);
    let stalled = read(source, u64::MAX).await.map(drop).expect_err("no progress");
    assert!(stalled.to_string().contains("timed out"), "{stalled}");
}

#[tokio::test]
async fn an_object_that_is_replaced_between_two_reads_is_refused() {
    let file = bucket().1.file("latest");
    upload(&file, content(0)).await;
    let (begun, _) = read(open(&file).await, 1).await.expect("a byte");
    let (mut verified, _) = read(open(&file).await, u64::MAX).await.expect("the object");
    upload(&file, content(1)).await;
    verified.rewind().expect("the beginning");
    for source in [begun, verified] {
        let refused = read(source, u64::MAX).await.map(drop).expect_err("another version");
        assert!(refused.to_string().contains("it was replaced"), "{refused}");
    }
}

#[tokio::test]
async fn only_names_with_the_prefix_are_listed() {
    let directory = bucket().1;
    for name in ["other", "own-1", "own-2", "own-3"] {
        assert!(directory.file(name).create(String::new()).await.expect("an object"));
    }
    assert!(!directory.file("own-1").create(String::new()).await.expect("an answer"));
    directory.file("own-2").delete().await.expect("deleted");
    assert_eq!(directory.names("own-").await.expect("a list"), ["own-1", "own-3"]);
}

#[tokio::test]
async fn a_backup_that_is_stopped_aborts_its_upload() {
    let (bucket, directory) = bucket();
    let sink = Sink::create(&directory.file("stopped")).await.expect("an upload");
    assert_eq!(bucket.uploads.load(SeqCst), 1);
    let saved = save(stream::pending().boxed(), sink, |_| Ok(()), ready("a test".to_owned())).await;
    assert!(matches!(saved, Err(SaveError::Stopped(_))), "{saved:?}");
    assert_eq!(bucket.uploads.load(SeqCst), 0);
}

/// Advances a paused clock whenever the verification, which takes real time, has caught up.
async fn run_clock(unverified: &AtomicUsize) -> ! {
    loop {
        match unverified.load(SeqCst) {
            0 => advance(Duration::from_secs(1)).await,
            _ => yield_now().await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_keeps_being_read_during_a_slow_upload() {
    static UNVERIFIED: AtomicUsize = AtomicUsize::new(0);
    let (bucket, directory) = bucket();
    bucket.part_seconds.store(128, SeqCst);
    let (file, sent) = (directory.file("slow"), Bytes::from([content(0), content(1), content(2)].concat()));
    let parts = Vec::from_iter(sent.chunks(512 << 10).map(|part| sent.slice_ref(part)));
    let mut last_read = Instant::now();
    let parts = stream::iter(parts).map(move |part| {
        let unread = std::mem::replace(&mut last_read, Instant::now()).elapsed();
        assert!(unread < Duration::from_secs(60), "a member would have ended the backup");
        UNVERIFIED.fetch_add(part.len(), SeqCst);
        Ok(part)
    });
    let verify = |mut parts: PartReader| {
        while let length @ 1.. = parts.read(&mut [0; 1 << 16])? {
            UNVERIFIED.fetch_sub(length, SeqCst);
        }
        Ok(())
    };
    let sink = Sink::open(&file).await.expect("an upload");
    tokio::select! {
        saved = save(parts.boxed(), sink, verify, pending()) => saved.expect("a backup"),
        never = run_clock(&UNVERIFIED) => match never {},
    }
    let (_, saved) = read(open(&file).await, u64::MAX).await.expect("the object");
    assert!(saved == sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_without_keys_fails_every_access() {
    let [profile, id, secret] = ["AWS_PROFILE=backups", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"];
    let cases: [(&[&str], bool); 8] = [
        (&[profile], true),
        (&[profile, id], true),
        (&[profile, "AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY="], true),
        (&[profile, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/role"], true),
        (&[profile, id, secret], false),
        (&["AWS_PROFILE="], false),
        (&["AWS_CA_BUNDLE=ca.pem"], false),
        (&[], false),
    ];

    for (variables, is_refused) in cases {
        let pairs = variables.iter().filter_map(|line| line.split_once('='));
        let pairs = Vec::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let (_, mut directory) = bucket();
        let Place::Object(object) = &mut directory.place else { unreachable!() };
        object.ignored = Ignored::by_s3(&pairs);

        let file = directory.file("backup");
        let source = file.clone();
        let outcomes = [
            file.create("content".to_owned()).await.map(drop),
            directory.names("").await.map(drop),
            blocking(move || BackupReader::open(&source).map(drop)).await.expect("no panic"),
            Sink::create(&file).await.map(drop),
            file.delete().await,
        ];
        for outcome in outcomes {
            assert_eq!(outcome.is_err(), is_refused, "{variables:?}: {outcome:?}");
            // The schedule would pass over a denied listing.
            assert!(
                outcome
                    .err()
                    .is_none_or(|error| !error.is_denied() && error.to_string().contains("AWS_PROFILE"))
            );
        }
    }
}
