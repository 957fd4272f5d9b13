//! Actions on whole queues.

use futures::future::try_join_all;
use quartet_queue::declared::{self, Declare, Find, Settings};
use quartet_queue::{answer as reply, command, query};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{Code, SqsError};
use super::settings::{self, REDRIVE, Texts};
use super::{Call, OfQueue, is_fifo, is_name, name_in, now_ms};
use crate::service::request::within;

const LIST_MAX: u32 = 1000;
const TAGS_MAX: usize = 50;
/// How often a change is tried while others change the same queue.
const ATTEMPTS_MAX: usize = 16;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Named {
    queue_name: String,
    attributes: Option<Texts>,
    #[serde(rename = "tags")]
    tags: Option<Texts>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct List {
    queue_url: Option<String>,
    queue_name_prefix: Option<String>,
    next_token: Option<String>,
    max_results: Option<u32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GetAttributes {
    queue_url: String,
    attribute_names: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SetAttributes {
    queue_url: String,
    attributes: Texts,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ChangeTags {
    queue_url: String,
    tags: Option<Texts>,
    tag_keys: Option<Vec<String>>,
}

impl Call<'_> {
    pub(super) async fn create_queue(&self, asked: Named) -> Result<Value, SqsError> {
        let (queue, given) = (&asked.queue_name, asked.attributes.unwrap_or_default());
        if !is_name(queue) || (is_fifo(queue) && !given.contains_key("FifoQueue")) {
            return Err(SqsError::invalid(
                "QueueName: must have 1 to 80 letters, digits, hyphens or underscores, and end with .fifo if FifoQueue is true",
            ));
        }
        let mut new = Settings { created_at_ms: now_ms(), ..Settings::default() };
        settings::set(queue, &mut new, &given)?;
        add_tags(&mut new, &asked.tags.unwrap_or_default())?;
        self.check_target(&given, &new).await?;
        self.change(queue, |known| {
            let Some(known) = known else { return Ok(Some(new.clone())) };
            let known = settings::effective(queue, &known);
            let wanted = settings::effective(queue, &new);
            match given.keys().find(|name| known.get(*name) != wanted.get(*name)) {
                Some(name) => {
                    Err(Code::QueueNameExists
                        .because(format!("the queue already exists with another {name}")))
                }
                None => Ok(None),
            }
        })
        .await?;
        Ok(json!({"QueueUrl": self.url(queue)}))
    }

    pub(super) async fn get_queue_url(&self, Named { queue_name, .. }: Named) -> Result<Value, SqsError> {
        if !is_name(&queue_name) {
            return Err(SqsError::no_queue());
        }
        self.service.declaration(&queue_name).await?;
        Ok(json!({"QueueUrl": self.url(&queue_name)}))
    }

    pub(super) async fn list_queues(&self, asked: List) -> Result<Value, SqsError> {
        let (urls, mut answer) = self.find(asked, None).await?;
        if !urls.is_empty() {
            answer["QueueUrls"] = urls.into();
        }
        Ok(answer)
    }

    pub(super) async fn list_sources(&self, asked: List) -> Result<Value, SqsError> {
        let target = name_in(asked.queue_url.as_deref().unwrap_or_default())?.to_owned();
        self.service.declaration(&target).await?;
        let (urls, mut answer) = self.find(asked, Some(target)).await?;
        answer["queueUrls"] = urls.into();
        Ok(answer)
    }

    /// The URLs of one page, and an answer with the token for the next one.
    async fn find(
        &self,
        asked: List,
        dead_letter_target: Option<String>,
    ) -> Result<(Vec<String>, Value), SqsError> {
        let max = within("MaxResults", asked.max_results.unwrap_or(LIST_MAX), 1..=LIST_MAX)?;
        let (prefix, after) =
            (asked.queue_name_prefix.unwrap_or_default(), asked.next_token.unwrap_or_default());
        if prefix.len().max(after.len()) > 1024 {
            return Err(SqsError::invalid("QueueNamePrefix and NextToken: may have at most 1024 bytes"));
        }
        let find = Find { prefix, after, max: max + 1, dead_letter_target };
        let replicated = &self.service.replicated;
        let each =
            replicated.groups()?.map(|group| replicated.query_queues(group, query::Kind::Find(find.clone())));
        let mut names = Vec::new();
        for answer in try_join_all(each).await? {
            match answer {
                reply::Kind::Names(found) => names.extend(found.queues),
                other => return Err(other.into()),
            }
        }
        names.sort();
        let has_more = names.len() > max as usize;
        names.truncate(max as usize);
        let answer = if has_more { json!({"NextToken": names.last()}) } else { json!({}) };
        Ok((names.iter().map(|name| self.url(name)).collect(), answer))
    }

    pub(super) async fn delete_queue(&self, asked: OfQueue) -> Result<Value, SqsError> {
        let queue = name_in(&asked.queue_url)?;
        // So that the command is not written while a member does not support it.
        self.service.declaration(queue).await?;
        deleted(self.service.on_declared(queue, declared::Kind::Remove(queue.into())).await?)
    }

    pub(super) async fn purge_queue(&self, asked: OfQueue) -> Result<Value, SqsError> {
        let queue = name_in(&asked.queue_url)?;
        self.service.declaration(queue).await?;
        deleted(self.service.on_queue(queue, command::Kind::Delete(queue.into())).await?)
    }

    pub(super) async fn get_attributes(&self, asked: GetAttributes) -> Result<Value, SqsError> {
        let queue = name_in(&asked.queue_url)?;
        let known = self.service.declaration(queue).await?.settings;
        let status = match self.service.query_queue(queue, query::Kind::Status(queue.into())).await? {
            reply::Kind::Status(status) => status,
            other => return Err(other.into()),
        };
        let numbers = [
            ("ApproximateNumberOfMessages", status.ready),
            ("ApproximateNumberOfMessagesNotVisible", status.in_flight),
            ("ApproximateNumberOfMessagesDelayed", status.delayed),
            ("CreatedTimestamp", known.created_at_ms / 1000),
            ("LastModifiedTimestamp", known.modified_at_ms / 1000),
        ];
        let mut all = settings::effective(queue, &known);
        all.extend(numbers.map(|(name, number)| (name.into(), number.to_string())));
        all.insert("QueueArn".into(), self.arn(queue));
        let names = asked.attribute_names.unwrap_or_default();
        if let Some(name) =
            names.iter().find(|it| *it != "All" && !all.contains_key(*it) && !settings::is_optional(it))
        {
            return Err(
                Code::InvalidAttributeName.because(format!("{name:.80}: is not an attribute of a queue"))
            );
        }
        all.retain(|name, _| names.iter().any(|asked| asked == "All" || asked == name));
        Ok(if all.is_empty() { json!({}) } else { json!({"Attributes": all}) })
    }

    pub(super) async fn set_attributes(&self, asked: SetAttributes) -> Result<Value, SqsError> {
        let (queue, given) = (name_in(&asked.queue_url)?, &asked.attributes);
        let mut alone = Settings::default();
        settings::set(queue, &mut alone, given)?;
        self.check_target(given, &alone).await?;
        self.change(queue, |known| {
            let mut known = known.ok_or_else(SqsError::no_queue)?;
            settings::set(queue, &mut known, given).map(|()| Some(known))
        })
        .await?;
        Ok(json!({}))
    }

    pub(super) async fn list_tags(&self, asked: OfQueue) -> Result<Value, SqsError> {
        let tags = self.service.declaration(name_in(&asked.queue_url)?).await?.settings.tags;
        Ok(if tags.is_empty() { json!({}) } else { json!({"Tags": tags}) })
    }

    pub(super) async fn change_tags(&self, asked: ChangeTags) -> Result<Value, SqsError> {
        let (added, removed) = (asked.tags.unwrap_or_default(), asked.tag_keys.unwrap_or_default());
        self.change(name_in(&asked.queue_url)?, |known| {
            let mut known = known.ok_or_else(SqsError::no_queue)?;
            known.tags.retain(|key, _| !removed.contains(key));
            add_tags(&mut known, &added).map(|()| Some(known))
        })
        .await?;
        Ok(json!({}))
    }

    /// A redrive policy in `given` must name a queue that exists.
    async fn check_target(&self, given: &Texts, new: &Settings) -> Result<(), SqsError> {
        let Some(target) = new.dead_letter_target.as_ref().filter(|_| given.contains_key(REDRIVE)) else {
            return Ok(());
        };
        match self.service.declaration(target).await {
            Err(error) if error.code == Code::QueueDoesNotExist => {
                Err(SqsError::invalid(format!("{REDRIVE}: the dead-letter queue {target} does not exist")))
            }
            other => other.map(drop),
        }
    }

    /// Replaces the settings atomically. `new` gets None if the queue does not exist, and returns None to change nothing.
    async fn change(
        &self,
        queue: &str,
        new: impl Fn(Option<Settings>) -> Result<Option<Settings>, SqsError>,
    ) -> Result<(), SqsError> {
        for _ in 0..ATTEMPTS_MAX {
            let (replaces, known) = match self.service.declaration(queue).await {
                Ok(known) => (known.revision, Some(known.settings)),
                Err(error) if error.code == Code::QueueDoesNotExist => (0, None),
                Err(error) => return Err(error),
            };
            let Some(settings) = new(known)? else { return Ok(()) };
            let settings = Settings { modified_at_ms: now_ms(), ..settings };
            let declare = declared::Kind::Declare(Declare { queue: queue.into(), replaces, settings });
            match self.service.on_declared(queue, declare).await? {
                reply::Kind::Done(true) => return Ok(()),
                reply::Kind::Done(false) => {}
                other => return Err(other.into()),
            }
        }
        Err(Code::RequestThrottled.because("too many changes of this queue at the same time"))
    }
}

fn deleted(answer: reply::Kind) -> Result<Value, SqsError> {
    match answer {
        reply::Kind::Deleted(_) => Ok(json!({})),
        other => Err(other.into()),
    }
}

fn add_tags(settings: &mut Settings, tags: &Texts) -> Result<(), SqsError> {
    settings.tags.extend(tags.clone());
    let fits = |(key, value): (&String, &String)| {
        (1..=128).contains(&key.chars().count()) && value.chars().count() <= 256
    };
    if settings.tags.len() > TAGS_MAX || !tags.iter().all(fits) {
        return Err(SqsError::invalid(format!(
            "Tags: a queue has at most {TAGS_MAX}, with keys of 1 to 128 characters and values of at most 256"
        )));
    }
    Ok(())
}
