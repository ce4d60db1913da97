//! The routes that the page calls.

use std::{io, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{Query, State},
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures::stream;
use quorate_check::{format::jsonl, report};
use quorate_lab::torture::TortureError;
use quorate_types::NodeId;
use serde::Deserialize;
use tokio::time::timeout;

use super::{
    Playground,
    cluster::Fault,
    judge::{Checked, off_thread},
    stories,
    view::{Frame, ReadView, Setup},
};
use crate::server::{Events, Exact, Problem};

/// The time between two frames. A fault that begins or ends sends one at once.
const FRAME_INTERVAL: Duration = Duration::from_millis(120);

type Shared = State<Arc<Playground>>;

pub fn router(playground: Arc<Playground>) -> Router {
    Router::new()
        .route("/playground/setup", get(async |State(playground): Shared| Exact(Setup::new(&playground))))
        .route("/playground/frames", get(frames))
        .route("/playground/read", get(read))
        .route("/playground/inject", post(inject))
        .route("/playground/end", post(end))
        .route("/playground/heal", post(heal))
        .route("/playground/story", post(choose_story))
        .route("/playground/next", post(async |State(playground): Shared| playground.narrator.go_on()))
        .route("/playground/start-over", post(start_over))
        .route("/playground/history", get(history))
        .route("/playground/report", get(report))
        .with_state(playground)
}

async fn frames(State(playground): Shared, events: Events) -> Response {
    let changes = playground.cluster.fault_changes();
    events.send(stream::unfold((playground, changes, 0u64), async |(playground, mut changes, number)| {
        let is_news = number == 0 || timeout(FRAME_INTERVAL, changes.changed()).await.is_ok();
        // The timeline is most of a frame, and changes slowly.
        let frame = Frame::new(&playground, is_news || number.is_multiple_of(2));
        Some((frame, (playground, changes, number + 1)))
    }))
}

#[derive(Deserialize)]
struct ReadQuery {
    level: String,
    member: NodeId,
    /// The read that began closest to this time is meant.
    at_ms: f64,
}

async fn read(State(playground): Shared, Query(query): Query<ReadQuery>) -> Result<Exact<ReadView>, Problem> {
    let read = ReadView::nearest(&playground.journal.lock(), &query.level, query.member, query.at_ms);
    read.map(Exact).ok_or_else(|| Problem::not_found("no such read has been recorded in the last minutes"))
}

async fn inject(State(playground): Shared, Json(fault): Json<Fault>) -> Result<(), Problem> {
    playground.cluster.inject(fault).await.map_err(problem)
}

async fn end(State(playground): Shared, Json(fault): Json<Fault>) -> Result<(), Problem> {
    playground.cluster.end(fault).await.map_err(problem)
}

async fn heal(State(playground): Shared) -> Result<(), Problem> {
    playground.cluster.heal().await.map_err(problem)
}

async fn start_over(State(playground): Shared) -> Result<(), Problem> {
    stories::start_over(&playground).await.map_err(|why| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, why))
}

#[derive(Deserialize)]
struct Choice {
    /// `None` leaves the current story.
    id: Option<String>,
}

async fn choose_story(State(playground): Shared, Json(choice): Json<Choice>) -> Result<(), Problem> {
    playground.narrator.choose(choice.id.as_deref()).map_err(Problem::not_found)
}

async fn history(State(playground): Shared) -> Result<Response, Problem> {
    let write = |checked: &Checked, out: &mut Vec<u8>| jsonl::write(&checked.excerpt.history, out);
    download(&playground, "history.jsonl", "application/jsonl", write).await
}

async fn report(State(playground): Shared) -> Result<Response, Problem> {
    let write = |checked: &Checked, out: &mut Vec<u8>| {
        report::write(&checked.excerpt.history, &checked.findings, out)
    };
    download(&playground, "report.html", "text/html; charset=utf-8", write).await
}

async fn download(
    playground: &Playground,
    name: &str,
    media_type: &str,
    write: fn(&Checked, &mut Vec<u8>) -> io::Result<()>,
) -> Result<Response, Problem> {
    let checked = playground.judge.history(&playground.journal).await;
    let written = off_thread(move || {
        let mut body = Vec::new();
        write(&checked, &mut body).map(|()| body)
    });
    let body = written.await.map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error))?;
    let disposition = format!("attachment; filename=\"{name}\"");
    Ok(([(CONTENT_TYPE, media_type), (CONTENT_DISPOSITION, disposition.as_str())], body).into_response())
}

fn problem(error: TortureError) -> Problem {
    match error {
        TortureError::Invalid(why) => Problem::invalid(why),
        error => Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}
