//! Reads and searches the lists of locks and queues, of which a member returns one page at a time.

use maud::{Html, html};
use quartet_client::lock::{LIST_MAX, LockStatus};
use quartet_client::queue::QueueStatus;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::{Api, Failure, TIMEOUT, chain};
use crate::fleet::Members;
use crate::page;

/// Each update of a page reads this many pages at most, because it takes the members' time.
const PAGES_MAX: u32 = 10;

/// An item of a list that is sorted by name.
pub(super) trait ListItem: DeserializeOwned {
    /// The path of the list, and its field in the answer.
    const LIST: &str;

    fn name(&self) -> &str;
}

impl ListItem for LockStatus {
    const LIST: &str = "locks";

    fn name(&self) -> &str {
        &self.resource
    }
}

impl ListItem for QueueStatus {
    const LIST: &str = "queues";

    fn name(&self) -> &str {
        &self.queue
    }
}

pub(super) struct ReadList<T> {
    pub(super) items: Vec<T>,
    pub(super) is_whole: bool,
}

impl<T: ListItem> ReadList<T> {
    /// Reads the start of the list. If there is more, it adds the items whose names begin with `wanted`.
    pub(super) async fn read(api: &Api, cluster: &Members, wanted: &str) -> Result<Self, Failure> {
        let (http, member) = api.ready_member(cluster).await?;
        let url = format!("{}/{}", member.url, T::LIST);
        let mut list = Self { items: Vec::new(), is_whole: false };
        list.is_whole = list.continue_with(&http, &url, "").await?;
        if !list.is_whole && !wanted.is_empty() {
            list.continue_with(&http, &url, wanted).await?;
        }
        Ok(list)
    }

    /// Adds the next items with this prefix. True if there are no more.
    async fn continue_with(
        &mut self,
        http: &reqwest::Client,
        url: &str,
        prefix: &str,
    ) -> Result<bool, Failure> {
        let failed = |error: &dyn std::error::Error| Failure::Unavailable(chain(error));
        for _ in 0..PAGES_MAX {
            let query = [("prefix", prefix), ("after", self.items.last().map_or("", T::name))];
            let answer = http.get(url).query(&query).timeout(2 * TIMEOUT).send().await;
            let answer =
                answer.and_then(reqwest::Response::error_for_status).map_err(|error| failed(&error))?;
            let answer: Value = answer.json().await.map_err(|error| failed(&error))?;
            let page = Vec::<T>::deserialize(&answer[T::LIST]).map_err(|error| failed(&error))?;

            let is_last = page.len() < LIST_MAX as usize;
            self.items.extend(page);
            if is_last {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Says how much a table leaves out. `found`: the number of items that match the search.
    pub(super) fn remainder(&self, shown: usize, found: usize) -> Html {
        if self.is_whole {
            return page::shown(shown, found as u64, T::LIST);
        }
        let searched = page::number((PAGES_MAX * LIST_MAX).into());
        html! {
            p.notice.warn { "Only the first " (searched) " " (T::LIST) " were read. To find another one, search for the start of its name." }
        }
    }
}
