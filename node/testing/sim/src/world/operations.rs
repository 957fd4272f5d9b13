//! Commands of the operator, and events from outside.

use quartet_replica::engine::{Event, MemberCommand, Report, RequestId};

use super::{SimEvent, World};

impl World {
    pub(super) fn operate(&mut self) {
        let reports = self.reports();
        for (leader, command) in self.operator.next(&reports) {
            let wait = self.rng.between(1_000, 500_000);
            let there = self.hosts.get(&leader.ordinal).is_some_and(|host| host.id == leader);
            if there {
                self.note(|| format!("the operator sends {command:?} to {leader}"));
                self.command(leader.ordinal, wait, command);
            }
        }
        if self.operator.is_settled(self.plan.groups, &reports) {
            self.retire();
        }
        let wait = self.rng.between(200_000, 600_000);
        self.after(wait, SimEvent::Operate);
    }

    /// Stops members that are no longer wanted.
    pub(super) fn retire(&mut self) {
        let wanted = &self.operator.wanted;
        for host in self.hosts.values_mut().filter(|host| !wanted.contains(&host.id)) {
            host.running = None;
            host.retired = true;
        }
    }

    /// Sends an event to the current process of a member, after a delay.
    pub(crate) fn send_event(&mut self, ordinal: u16, wait_us: u64, event: Event) {
        if let Some(host) = self.hosts.get(&ordinal) {
            let boot = host.boot;
            self.after(wait_us, SimEvent::ToMember { host: ordinal, boot, event: Box::new(event) });
        }
    }

    pub(crate) fn command(&mut self, ordinal: u16, wait_us: u64, command: MemberCommand) {
        let id = self.request_id();
        self.send_event(ordinal, wait_us, Event::Command { id, command });
    }

    pub(super) fn request_id(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    pub(crate) fn reports(&self) -> Vec<Report> {
        let serving = self.hosts.values().filter(|host| host.is_serving());
        serving.filter_map(|host| host.running.as_ref().map(|running| running.member.report())).collect()
    }
}
