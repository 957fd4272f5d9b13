//! Runs the tests of the chosen [groups](super::groups) in one [queue], the longest first.
//!
//! Each test with servers is a process of its own, so no test waits for the slowest one of its group. Unit tests, and
//! tests that share servers, run together in one process for each program.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use super::groups::Group;
use super::programs::{self, TestProgram};
use super::{Checks, DEADLINE, one, queue};
use crate::deadline::Missed;
use crate::report::Outcome;
use crate::{durations, turn};

/// A short test that hangs must not keep its core for the rest of the run.
const SHORT_DEADLINE: Duration = Duration::from_mins(20);
/// Jobs that take this long start first, so that no core is idle for long at the end.
const LONG_JOB_SECONDS: u64 = 60;
const PANIC_LINES: usize = 60;

/// One process.
struct Job<'a> {
    /// The name of its group.
    check: &'static str,
    name: String,
    program: &'a TestProgram,
    tests: Vec<String>,
}

struct Ended<'a> {
    job: &'a Job<'a>,
    took: Duration,
    result: Result<Result<()>, Missed>,
}

/// Builds and runs those of these groups that were chosen in this form. Nothing compiles while they run.
pub(super) async fn run(checks: Checks<'_>, groups: &[Group], is_long: bool) -> Vec<Outcome> {
    let is_chosen = |group: &&Group| group.name(is_long).is_some_and(|name| checks.chosen.contains(&name));
    let groups: Vec<_> = groups.iter().filter(is_chosen).collect();
    let names = || groups.iter().filter_map(|group| group.name(is_long));
    if groups.is_empty() {
        return Vec::new();
    }

    let mut programs = Vec::new();
    let compile =
        async { Box::pin(programs::build(checks, &groups, is_long)).await.map(|built| programs = built) };
    let check = one(if is_long { "programs-long" } else { "programs" }, compile);
    let built = match checks.deadline.run(check).await {
        Ok(built) => built,
        Err(missed) => return names().map(|name| missed.outcome(name)).collect(),
    };
    if built.has_failed() {
        let skipped = names().map(|name| Outcome::skipped(name, "its programs were not built"));
        return std::iter::once(built).chain(skipped).collect();
    }

    let jobs = groups.iter().zip(names()).flat_map(|(group, name)| Job::all(group, name, &programs));
    let jobs = in_order(jobs.collect(), checks.turn);

    let began = Instant::now();
    let ended = run_all(checks, &jobs, is_long).await;
    let took = began.elapsed();
    checks.progress.took(began, "all of these tests");

    std::iter::once(built).chain(names().flat_map(|name| outcomes(name, &ended, took))).collect()
}

/// The longest jobs come first. The turn decides the order of the others, because the deadline cuts off the last ones.
fn in_order(jobs: Vec<Job<'_>>, turn: usize) -> Vec<Job<'_>> {
    let (mut long, short): (Vec<_>, Vec<_>) =
        jobs.into_iter().partition(|job| durations::of_test(&job.name) >= LONG_JOB_SECONDS);

    long.sort_by_key(|job| Reverse(durations::of_test(&job.name)));
    long.extend(turn::rotated(short, turn));
    long
}

async fn run_all<'a>(checks: Checks<'_>, jobs: &'a [Job<'a>], is_long: bool) -> Vec<Ended<'a>> {
    let tests: usize = jobs.iter().map(|job| job.tests.len()).sum();
    println!("==> {tests} tests in {} processes", jobs.len());

    let queued =
        |job: &'a Job<'a>| queue::Job { tests_at_once: job.tests_at_once(), work: job.run(checks, is_long) };
    let ended = queue::run(jobs.iter().map(queued)).await;

    let passed = ended.iter().filter(|ended| matches!(ended.result, Ok(Ok(()))));
    let times = passed.map(|ended| (ended.job.name.as_str(), ended.took));
    if !is_long && let Err(error) = durations::record_tests(checks.paths, times) {
        checks.progress.note(&format!("cannot record the durations: {error:#}"));
    }
    ended
}

impl<'a> Job<'a> {
    fn all(group: &Group, check: &'static str, programs: &'a [TestProgram]) -> Vec<Self> {
        let mut jobs = Vec::new();
        for (program, tests) in programs::tests_of(group, programs) {
            let job = |name: String, tests: Vec<String>| Self { check, name, program, tests };
            if group.is_one_process {
                jobs.push(job(format!("{}/{}", group.shortest(), program.name()), tests));
            } else {
                jobs.extend(
                    tests.into_iter().map(|test| job(format!("{}::{test}", program.target), vec![test])),
                );
            }
        }
        jobs
    }

    /// A program of unit tests counts as one, because its last tests often leave a core idle.
    fn tests_at_once(&self) -> usize {
        if self.program.is_unit { 1 } else { self.tests.len().min(queue::cores()) }
    }

    async fn run(&'a self, checks: Checks<'_>, is_long: bool) -> Ended<'a> {
        let began = Instant::now();
        let seconds = if is_long { durations::seconds(self.check) } else { durations::of_test(&self.name) };
        let result = checks.deadline.run_test(seconds, Box::pin(self.run_program(checks, is_long))).await;
        let took = began.elapsed();

        if let Ok(result) = &result {
            let word = if result.is_ok() { "ok" } else { "FAILED" };
            checks.progress.note(&format!("{word:<8} {:>7.1}s  {}", took.as_secs_f64(), self.name));
        }
        Ended { job: self, took, result }
    }

    async fn run_program(&self, checks: Checks<'_>, is_long: bool) -> Result<()> {
        let file = self.name.rsplit('/').next().unwrap_or_default().replace("::", ".");
        let log = checks.paths.logs().join(format!("check-{}/{file}.log", self.check));
        let _ = std::fs::remove_file(&log);

        let mut command = self.program.command(&self.tests)?;
        if !self.program.is_unit {
            command = command.arg(format!("--test-threads={}", self.tests_at_once()));
        }
        let deadline = if is_long || self.program.is_unit { DEADLINE } else { SHORT_DEADLINE };

        Box::pin(command.deadline(deadline).logged(&log)).await.map_err(|error| {
            let output = std::fs::read(&log).unwrap_or_default();
            anyhow!("{error}{}", first_panic(&String::from_utf8_lossy(&output)))
        })
    }
}

/// The outcome of a group, and one for each of its jobs that the deadline has left without a result.
///
/// The groups have run beside each other, so each gets its share of the time that the whole queue took.
fn outcomes(check: &str, all: &[Ended<'_>], queue_took: Duration) -> Vec<Outcome> {
    let own = || all.iter().filter(|ended| ended.job.check == check);
    let own_time: Duration = own().map(|ended| ended.took).sum();
    let all_time: Duration = all.iter().map(|ended| ended.took).sum();
    let took = queue_took.mul_f64(own_time.div_duration_f64(all_time.max(Duration::from_nanos(1))));

    let mut missed = Vec::new();
    let mut failures = Vec::new();
    let mut tests = 0;
    for Ended { job, result, .. } in own() {
        match result {
            Ok(Ok(())) => tests += job.tests.len(),
            Ok(Err(error)) => failures.push(format!("{error:#}")),
            Err(why) => missed.push(why.outcome(&job.name)),
        }
    }
    if !missed.is_empty() && missed.len() == own().count() {
        return missed;
    }

    let verdict = || {
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        ensure!(tests > 0, "no tests were built");
        Ok(())
    };
    let name = if missed.is_empty() { check.to_owned() } else { format!("a part of {check}") };
    [vec![Outcome { tests, ..Outcome::report(&name, took, verdict()) }], missed].concat()
}

/// The end of a log often shows only what followed from it.
fn first_panic(output: &str) -> String {
    let lines = output.lines().skip_while(|line| !line.contains(" panicked at ")).take(PANIC_LINES);
    lines.flat_map(|line| ["\n  ! ", line]).collect()
}

#[cfg(test)]
mod tests {
    use super::super::groups::WITH_SERVERS;
    use super::*;
    use crate::report::Verdict;

    fn jobs<'a>(check: &'static str, programs: &'a [TestProgram]) -> Vec<Job<'a>> {
        let group = WITH_SERVERS.iter().find(|group| group.short == Some(check)).unwrap();
        Job::all(group, check, programs)
    }

    /// The outcomes of a group whose three jobs have these results.
    fn verdicts(results: [Result<Result<()>, Missed>; 3]) -> Vec<(String, Verdict, usize)> {
        let programs = [TestProgram::listing("servers", &["sqs::a", "sqs::b", "sqs::c"])];
        let jobs = jobs("server-tests/sqs", &programs);
        let ended = |(job, result)| Ended { job, took: Duration::from_secs(1), result };
        let ended: Vec<_> = jobs.iter().zip(results).map(ended).collect();

        let outcomes = outcomes("server-tests/sqs", &ended, Duration::from_secs(2));
        outcomes.into_iter().map(|outcome| (outcome.name, outcome.verdict, outcome.tests)).collect()
    }

    #[test]
    fn only_tests_that_share_servers_run_in_one_process() {
        let tests = ["sqs::a", "sqs::b", "applications::galera::c", "applications::galera::d"];
        let programs = [TestProgram::listing("servers", &tests)];
        let processes = |check| jobs(check, &programs).into_iter().map(|job| job.tests).collect::<Vec<_>>();

        assert_eq!(processes("server-tests/sqs"), [&tests[..1], &tests[1..2]]);
        assert_eq!(processes("applications/galera"), [&tests[2..]]);
    }

    #[test]
    fn each_short_test_is_the_last_in_some_turn() {
        let programs = [TestProgram::listing("servers", &["sqs::a", "sqs::b", "sqs::c"])];
        let last = |turn| in_order(jobs("server-tests/sqs", &programs), turn).pop().unwrap().name;

        assert_eq!((1000..1003).map(last).collect::<std::collections::BTreeSet<_>>().len(), 3);
    }

    #[test]
    fn a_test_that_missed_the_deadline_is_named_and_neither_passes_nor_fails() {
        let found = verdicts([Ok(Ok(())), Ok(Ok(())), Err(Missed::Stopped)]);
        assert_eq!(found[0], ("a part of server-tests/sqs".to_owned(), Verdict::Passed, 2));
        assert!(matches!(&found[1..], [(name, Verdict::Skipped(_), 1)] if name == "servers::sqs::c"));

        let found = verdicts(std::array::from_fn(|_| Err(Missed::NotStarted)));
        assert!(
            found.len() == 3 && found.iter().all(|(_, verdict, _)| matches!(verdict, Verdict::Skipped(_)))
        );
    }

    #[test]
    fn the_deadline_hides_no_failure() {
        let found = verdicts([Ok(Err(anyhow!("wrong"))), Err(Missed::Stopped), Err(Missed::NotStarted)]);
        assert_eq!(found[0].1, Verdict::Failed("wrong".to_owned()));
    }

    #[test]
    fn a_group_without_tests_fails() {
        assert!(outcomes("server-tests/sqs", &[], Duration::ZERO)[0].has_failed());
    }

    #[test]
    fn the_cause_of_a_failure_is_shown_however_much_follows() {
        let shown = first_panic(&format!(
            "test a ... ok\nthread 'b' panicked at b.rs:1:\nwhy\n{}",
            "log\n".repeat(500)
        ));
        assert!(
            shown.starts_with("\n  ! thread 'b' panicked at b.rs:1:\n  ! why\n")
                && shown.lines().count() < 100
        );
    }
}
