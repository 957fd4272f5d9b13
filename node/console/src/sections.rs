//! Loads the sections of pages in the background, so that no slow one delays another.
//!
//! A page gets the last content of each section, and all open pages share one load of it.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use maud::{Html, html};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::Failure;
use crate::page;

/// The time between the starts of two loads.
const EVERY: Duration = Duration::from_secs(2);
/// How long pages wait for a load before they show the earlier content.
const WAIT: Duration = Duration::from_millis(400);
/// After this time, the earlier content is marked as outdated.
const SLOW: Duration = Duration::from_secs(2);
const LOAD_TIMEOUT: Duration = Duration::from_secs(15);
/// A section is forgotten if no page has asked for it in this time. Pages ask every second.
const UNUSED: Duration = Duration::from_secs(5);
const SECTIONS_MAX: usize = 256;

pub(crate) struct Section {
    pub(crate) id: &'static str,
    /// The heading, as long as there is no content.
    pub(crate) title: &'static str,
    /// All else that its content depends on.
    pub(crate) key: String,
    pub(crate) content: BoxFuture<'static, Result<Html, Failure>>,
}

/// The latest load of each section, by its ID and key.
#[derive(Default)]
pub(crate) struct Sections(Mutex<HashMap<(&'static str, String), SectionLoad>>);

#[derive(Clone)]
struct SectionLoad {
    started_at: Instant,
    asked_at: Instant,
    /// The earlier content until the load ends, which closes the channel.
    content: watch::Receiver<Html>,
}

impl Sections {
    /// `is_fresh`: load it now, because the user may have changed something.
    pub(crate) async fn show(&self, section: Section, is_fresh: bool) -> Html {
        let (id, title) = (section.id, section.title);
        let Some(mut load) = self.latest(section, is_fresh) else {
            let failure = Failure::Unavailable("Too many pages of this console are open.".into());
            return frame(id, title, &page::notice(&failure));
        };

        let ended = async { while load.content.changed().await.is_ok() {} };
        let has_ended = tokio::time::timeout_at(load.started_at + WAIT, ended).await.is_ok();
        let waited = load.started_at.elapsed();
        let is_slow = !has_ended && waited >= SLOW;
        let content = load.content.borrow().clone();
        html! {
            div.part.slow[is_slow] data-key=(id) {
                @if is_slow { p.notice.warn { (title) ": no answer for " (page::span(waited.as_secs())) ". This section may be outdated." } }
                (content)
            }
        }
    }

    /// Starts a load if one is due. None if there are too many sections.
    fn latest(&self, section: Section, is_fresh: bool) -> Option<SectionLoad> {
        let mut loads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        loads.retain(|_, load| load.asked_at.elapsed() < UNUSED);

        let key = (section.id, section.key.clone());
        let is_full = loads.len() >= SECTIONS_MAX;
        let earlier = match loads.get_mut(&key) {
            Some(load) => {
                let is_running = load.content.has_changed().is_ok();
                if is_running || (!is_fresh && load.started_at.elapsed() < EVERY) {
                    load.asked_at = Instant::now();
                    return Some(load.clone());
                }
                load.content.borrow().clone()
            }
            None if is_full => return None,
            None => frame(section.id, section.title, &html! { p.quiet { "Loading…" } }),
        };

        let load = start(section, earlier);
        loads.insert(key, load.clone());
        Some(load)
    }
}

/// The task ends at the latest when the section is forgotten, or after [`LOAD_TIMEOUT`].
fn start(Section { id, title, content, .. }: Section, earlier: Html) -> SectionLoad {
    let (sender, receiver) = watch::channel(earlier);
    tokio::spawn(async move {
        let loaded = tokio::select! {
            loaded = content => loaded,
            () = tokio::time::sleep(LOAD_TIMEOUT) => Err(Failure::Unavailable("The members do not respond.".into())),
            () = sender.closed() => return,
        };
        sender.send_replace(loaded.unwrap_or_else(|failure| frame(id, title, &page::notice(&failure))));
    });
    SectionLoad { started_at: Instant::now(), asked_at: Instant::now(), content: receiver }
}

fn frame(id: &str, title: &str, text: &Html) -> Html {
    html! { section id=(id) { h2 { (title) } (text) } }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Its content is `text`, after this many seconds.
    fn section(id: &'static str, text: u64, seconds: u64) -> Section {
        let content = async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(html! { "content " (text) })
        };
        Section { id, title: "Title", key: String::new(), content: content.boxed() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_section_that_hangs_says_so_and_delays_no_other() {
        let sections = Sections::default();
        sections.show(section("hangs", 0, 0), true).await;

        let mut shown = Vec::new();
        for round in 1..=20 {
            let (hanging, quick) = tokio::join!(
                sections.show(section("hangs", round, 3600), true),
                sections.show(section("quick", round, 0), true)
            );
            let quick = quick.into_string();
            assert!(quick.contains(&format!("content {round}<")), "{quick}");
            shown.push(hanging.into_string());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }

        assert!(shown[0].contains("content 0") && !shown[0].contains("outdated"), "{}", shown[0]);
        assert!(shown[2].contains("content 0") && shown[2].contains("outdated"), "{}", shown[2]);
        assert!(shown[19].contains("do not respond") && !shown[19].contains("content 0"), "{}", shown[19]);
    }

    #[tokio::test(start_paused = true)]
    async fn pages_share_a_load_but_get_no_old_content() {
        let sections = Sections::default();
        sections.show(section("one", 1, 0), false).await;
        assert!(sections.show(section("one", 2, 0), false).await.into_string().contains("content 1"));

        tokio::time::sleep(UNUSED).await;
        assert!(sections.show(section("one", 3, 1), false).await.into_string().contains("Loading"));
    }
}
