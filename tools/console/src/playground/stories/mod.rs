//! Guided experiments. Each step announces what it will do, does it to the real cluster, and then reports what
//! the journal shows, which the grid and the timeline show too. If the expected effect does not appear, the story says so and stops.

mod cost;
mod cut_off;
mod local;
mod paused_holder;
mod scene;
mod slow_clock;
mod stage;
mod worker;

use std::future::pending;

use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

pub use self::scene::Scene;
use self::stage::{Stage, Surprise};
use super::Playground;

pub const STORIES: [&Story; 5] =
    [&cost::STORY, &cut_off::STORY, &slow_clock::STORY, &paused_holder::STORY, &local::STORY];

/// A story. In all its texts, backticks mark code.
#[derive(Serialize)]
pub struct Story {
    id: &'static str,
    title: &'static str,
    teaser: &'static str,
    /// A level that the story needs, but that the grid does not show by default.
    unfolds: Option<&'static str>,
    steps: &'static [Step],
    /// The advice that follows from the story.
    lesson: &'static str,
    #[serde(skip)]
    play: for<'a> fn(Stage<'a>) -> LocalBoxFuture<'a, Result<(), Surprise>>,
}

#[derive(Serialize)]
struct Step {
    title: &'static str,
    /// What the step does, without its result.
    action: &'static str,
}

/// How far a story has come.
#[derive(Clone, Serialize)]
pub struct Progress {
    id: &'static str,
    step: usize,
    /// `None` while the step runs.
    observed: Option<Observed>,
    /// Why the story stopped early.
    surprise: Option<String>,
}

/// The result of a step.
#[derive(Clone, Serialize)]
struct Observed {
    text: String,
    facts: Vec<Fact>,
}

/// A row of the table below a step's text.
#[derive(Clone, Serialize)]
struct Fact {
    label: String,
    value: String,
    /// Why a call failed. The page words it as the grid does.
    error: Option<String>,
    tone: Tone,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Tone {
    Plain,
    Good,
    Stale,
    Failed,
    Wrong,
}

impl Fact {
    fn new(label: impl ToString, value: impl ToString, tone: Tone) -> Fact {
        Fact { label: label.to_string(), value: value.to_string(), error: None, tone }
    }
}

/// Heals the cluster, and empties the verdict and the timeline. A story that is playing continues.
pub async fn start_over(playground: &Playground) -> Result<(), String> {
    Stage { playground }.start_over().await.map_err(|Surprise(why)| why)
}

/// Plays one story at a time. All open pages see the same one, because they share the cluster.
#[derive(Default)]
pub struct Narrator {
    chosen: watch::Sender<Option<&'static Story>>,
    progress: watch::Sender<Option<Progress>>,
    scene: Mutex<Scene>,
}

impl Narrator {
    pub fn progress(&self) -> Option<Progress> {
        self.progress.borrow().clone()
    }

    pub fn scene(&self) -> Scene {
        self.scene.lock().clone()
    }

    /// Starts a story from its beginning, or leaves the current one. Both heal the cluster, and turn local reads off.
    pub fn choose(&self, id: Option<&str>) -> Result<(), String> {
        let find =
            |id| STORIES.into_iter().find(|story| story.id == id).ok_or(format!("there is no story {id:?}"));
        self.chosen.send_replace(id.map(find).transpose()?);
        Ok(())
    }

    /// Starts the next step, if the current one has its result.
    pub fn go_on(&self) {
        let steps = self.chosen.borrow().map_or(0, |story| story.steps.len());
        self.progress.send_modify(|progress| {
            if let Some(progress) =
                progress.as_mut().filter(|now| now.observed.is_some() && now.step + 1 < steps)
            {
                (progress.step, progress.observed) = (progress.step + 1, None);
            }
        });
    }

    /// Plays the chosen stories, forever.
    pub async fn run(&self, playground: &Playground) {
        let mut chosen = self.chosen.subscribe();
        let _ = chosen.changed().await;
        loop {
            let story = *chosen.borrow_and_update();
            tokio::select! {
                () = self.play(story, playground) => {}
                _ = chosen.changed() => {}
            }
        }
    }

    /// Plays a story, and then leaves its end on the page until it is cancelled.
    async fn play(&self, story: Option<&'static Story>, playground: &Playground) {
        let start = |story: &Story| Progress { id: story.id, step: 0, observed: None, surprise: None };
        self.progress.send_replace(story.map(start));
        *self.scene.lock() = Scene::default();

        let stage = Stage { playground };
        let played = async {
            stage.heal().await?;
            stage.set_local_reads(false).await?;
            let Some(story) = story else { return Ok(()) };

            stage.start_over().await?;
            (story.play)(stage).await
        };
        if let Err(Surprise(why)) = played.await {
            self.progress
                .send_modify(|progress| progress.iter_mut().for_each(|now| now.surprise = Some(why.clone())));
        }
        pending().await
    }
}
