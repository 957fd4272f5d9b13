//! The user's parameters. One that PostgreSQL rejects is left out, because the server would not start with it.

use std::collections::BTreeMap;

use quartet_client::database::Settings;

use super::{Manager, StepError};
use crate::config;
use crate::decide::Data;
use crate::tools::ToolError;

type Values = BTreeMap<String, String>;

const PRELOAD: &str = "shared_preload_libraries";
/// Extensions that work only if their library is loaded at the start.
const PRELOADED: [&str; 1] = ["pg_stat_statements"];
const TRIAL_FILE: &str = "trial.conf";

#[derive(Default)]
pub(super) struct Parameters {
    /// Those that were checked last.
    wanted: Option<Values>,
    accepted: Values,
    pub(super) error: Option<String>,
    /// The limits that the primary runs with, where they are higher than the accepted ones.
    higher: Values,
}

impl Parameters {
    /// A standby cannot run with lower limits than its primary, so it keeps them until the primary has been restarted.
    pub(super) fn values(&self, data: Data) -> Values {
        let higher = self.higher.iter().filter(|_| data != Data::Primary);
        self.accepted.iter().chain(higher).map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// A primary must then restart in place: its successor would have the higher limits, too.
    pub(super) fn lowers_limits(&self) -> bool {
        !self.higher.is_empty()
    }
}

impl Manager {
    pub(super) async fn check_parameters(&mut self) -> Result<(), StepError> {
        let wanted = wanted(&self.parts.inputs.borrow().settings);
        let changed = self.parameters.wanted.as_ref() != Some(&wanted);
        if changed {
            self.accept(&wanted).await?;
            self.parameters.wanted = Some(wanted);
        }
        let starts_standby =
            self.server.is_none() && matches!(self.parts.volume.data(), Data::Standby | Data::Promoting);
        if (changed || starts_standby || self.parameters.lowers_limits())
            && let Some(control) = self.control().await
        {
            let accepted = &self.parameters.accepted;
            let higher = config::LIMITS.iter().zip(control.limits).filter(|((name, default), running)| {
                let value = accepted.get(*name).map_or(Ok(*default), |value| value.trim().parse());
                value.is_ok_and(|value| value < *running)
            });
            self.parameters.higher =
                higher.map(|((name, _), running)| ((*name).to_owned(), running.to_string())).collect();
        }
        Ok(())
    }

    /// A rejected parameter keeps the value that it had.
    async fn accept(&mut self, wanted: &Values) -> Result<(), StepError> {
        let (mut accepted, mut errors) = (wanted.clone(), Vec::new());
        if self.objection(wanted).await?.is_some() {
            for (name, value) in wanted {
                let Some(why) = self.objection(&[(name.clone(), value.clone())].into()).await? else {
                    continue;
                };
                tracing::warn!(name, "PostgreSQL rejects a parameter: {why}");
                errors.push(format!("spec.parameters.{name}: {why}"));
                accepted.remove(name);
                accepted.extend(self.parameters.accepted.get(name).map(|old| (name.clone(), old.clone())));
            }
        }
        if crate::moves::is_moved(self.parts.options.shard) {
            let streams = u32::from(quartet_archive::moves::STREAMS);
            let workers = accepted.entry("max_worker_processes".into()).or_default();
            *workers = workers.trim().parse().unwrap_or(0).max(streams + 8).to_string();
            // This parameter exists from version 18 on.
            let origins = Values::from([("max_active_replication_origins".into(), streams.to_string())]);
            if self.objection(&origins).await?.is_none() {
                accepted.extend(origins);
            }
        }
        self.parameters.accepted = accepted;
        self.parameters.error = (!errors.is_empty()).then(|| errors.join("; "));
        Ok(())
    }

    /// What PostgreSQL says against these parameters.
    async fn objection(&self, values: &Values) -> Result<Option<String>, StepError> {
        if values.is_empty() {
            return Ok(None);
        }
        self.write(TRIAL_FILE, &config::lines(values))?;
        let run_dir = &self.parts.options.run_dir;
        let file = format!("--config-file={}", run_dir.join(TRIAL_FILE).display());
        let arguments = ["-C", "port", "-D", &run_dir.display().to_string(), &file];
        match self.parts.programs.run(&self.parts.children, "postgres", &arguments).await {
            Ok(_) => Ok(None),
            Err(ToolError::Failed { output, .. }) if output.contains("contains errors") => {
                Ok(Some(cause(&output)))
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn wanted(settings: &Settings) -> Values {
    let mut values = settings.parameters.clone();
    let is_used = |name: &str| settings.databases.iter().flat_map(|it| &it.extensions).any(|it| it == name);
    for library in PRELOADED.into_iter().filter(|name| is_used(name)) {
        let list = values.entry(PRELOAD.to_owned()).or_default();
        if !list.contains(library) {
            *list = if list.trim().is_empty() { library.to_owned() } else { format!("{list},{library}") };
        }
    }
    values
}

/// The messages of the server's log, without their times and the name of the file.
fn cause(log: &str) -> String {
    let messages = log
        .lines()
        .filter(|line| !line.contains("FATAL") && !line.contains("auto.conf"))
        .filter_map(|line| line.split_once(":  "));
    let messages = messages.filter_map(|(_, message)| message.split(" in file \"").next());
    messages.collect::<Vec<_>>().join(". ")
}
