//! One scenario: form a cluster, start the clients, inject a fault, heal it, wait for recovery, and check the results.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::thread::{scope, sleep};
use std::time::Duration;

use granary_tests::Host;
use granary_tests::seed::Random;

use crate::clients::Clients;
use crate::database::Storage;
use crate::faults::Fault;
use crate::namespace::Namespace;
use crate::outage::{LIMIT, Phase, Reach};
use crate::probes::{self, Probe};
use crate::report::Report;
use crate::status;
use crate::testbed::Testbed;
use crate::workloads::{self, Workload};

/// Threads of each workload per host.
const CLIENTS_PER_HOST: usize = 2;
const BUSY_LOOPS: usize = 2;
/// The time before the fault, in which the clients create state that could be lost.
const WARM_UP: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) fault: Fault,
    pub(crate) hosts: usize,
    pub(crate) busy: bool,
    pub(crate) seed: u64,
    pub(crate) storage: Storage,
}

/// A scenario in progress.
struct Run<'a> {
    scenario: &'a Scenario,
    testbed: Testbed<'a>,
    random: Random,
    report: Report,
    /// The last phase has no end until the clients stop.
    phases: Vec<Phase>,
}

impl Scenario {
    pub(crate) fn name(&self) -> String {
        let busy = if self.busy { "-busy" } else { "" };
        format!("{}-{}{busy}-{}", self.fault.name, self.hosts, self.seed)
    }

    /// Runs the scenario. If it fails, the logs of the hosts and clients are written to `logs`.
    pub(crate) fn run(&self, namespace: &Namespace, compiled: &Host, logs: &Path) -> Report {
        // Each scenario makes different choices, and the same ones whichever other scenarios are selected.
        let mix = |seed: u64, byte: u8| seed.wrapping_mul(31).wrapping_add(byte.into());
        let mut random = Random::new(self.name().bytes().fold(0, mix));
        let mut run = Run {
            scenario: self,
            testbed: Testbed::new(namespace, self.hosts, &mut random),
            random,
            report: Report::default(),
            phases: Vec::new(),
        };
        let workloads = workloads::all();
        let mut log = String::new();
        if let Some(probes) = run.attempt(|run| run.set_up(compiled, &workloads)) {
            let clients = Clients::new(run.testbed.cluster.hosts.len());
            run.attempt(|run| run.under_load(&clients, &probes, &workloads));
            run.attempt(|run| run.check(&clients, &probes, &workloads));
            log = clients.log();
        }
        if !run.report.problems.is_empty() {
            std::fs::create_dir_all(logs).unwrap();
            std::fs::write(logs.join("clients.log"), log).unwrap();
            run.testbed.save_logs(logs);
        }
        run.report
    }
}

impl Run<'_> {
    /// Records a panic as a problem, so that the histories are still checked and the other scenarios still run.
    fn attempt<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let panic = match catch_unwind(AssertUnwindSafe(|| step(self))) {
            Ok(value) => return Some(value),
            Err(panic) => panic,
        };
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        self.report.problems.push(text.unwrap_or("a panic").to_owned());
        None
    }

    fn set_up(&mut self, compiled: &Host, workloads: &[Box<dyn Workload>]) -> Vec<Probe> {
        if self.scenario.storage != Storage::Embedded {
            self.testbed.use_database();
        }
        (self.scenario.fault.prepare)(&mut self.testbed);
        self.testbed.start(compiled);
        if self.scenario.storage == Storage::Unfenced {
            let database = self.testbed.database();
            database.primary.remove_fence(&database.name);
        }
        let guests = workloads.iter().flat_map(|workload| workload.guests());
        for guest in guests.chain([&probes::GUEST]) {
            self.testbed.cluster.deploy(guest);
        }
        for workload in workloads {
            workload.prepare(&self.testbed.cluster.hosts[0]);
        }
        probes::place(&self.testbed)
    }

    /// Runs the clients while the fault comes and goes.
    fn under_load(&mut self, clients: &Clients, probes: &[Probe], workloads: &[Box<dyn Workload>]) {
        self.phases.push(Phase {
            time: clients.now()..Duration::MAX,
            reach: Reach(vec![self.testbed.running()]),
        });
        scope(|threads| {
            for probe in probes {
                let mut session = clients.session(self.random.fork());
                threads.spawn(move || probe.run(&mut session));
            }
            for workload in workloads {
                for client in 0..self.testbed.cluster.hosts.len() * CLIENTS_PER_HOST {
                    let mut session = clients.session(self.random.fork());
                    threads.spawn(move || {
                        while !session.is_over() {
                            workload.step(&mut session, client / CLIENTS_PER_HOST);
                        }
                    });
                }
            }
            for _ in 0..if self.scenario.busy { BUSY_LOOPS } else { 0 } {
                let session = clients.session(self.random.fork());
                threads.spawn(move || while !session.is_over() {});
            }
            self.attempt(|run| run.disturb(clients, probes));
            self.phases.last_mut().unwrap().time.end = clients.now();
            clients.stop();
        });
    }

    fn disturb(&mut self, clients: &Clients, probes: &[Probe]) {
        let fault = self.scenario.fault;
        sleep(WARM_UP);
        clients.note(&format!("== injecting; victims in order {:?}", self.testbed.order));
        self.next_phase(clients, fault.inject);
        sleep(fault.hold);
        status::check(&self.testbed, clients, probes, &self.phases.last().unwrap().reach);
        clients.note("== healing");
        let reach = self.next_phase(clients, |testbed| {
            (fault.heal)(testbed);
            Reach(vec![testbed.running()])
        });
        let healed = clients.now();
        self.testbed.wait_until("the cluster is healthy", Testbed::is_healthy);
        clients.note("== healthy");
        let healthy = clients.now();
        self.report.recovery = Some(healthy - healed);
        // An outage that is still in progress must either end or exceed the limit.
        while clients.now() <= healthy + LIMIT && probes.iter().any(|probe| probe.is_waiting(&reach, healthy)) {
            sleep(Duration::from_millis(100));
        }
    }

    /// Changes the cluster, and returns its new reach.
    fn next_phase(&mut self, clients: &Clients, change: impl FnOnce(&mut Testbed<'_>) -> Reach) -> Reach {
        let began = clients.now();
        // If the change panics, the reach is unknown and no outage is counted from here on.
        self.phases.push(Phase {
            time: began..Duration::MAX,
            reach: Reach(Vec::new()),
        });
        let reach = change(&mut self.testbed);
        clients.note(&format!("== {reach:?}"));
        let [.., previous, next] = &mut self.phases[..] else {
            unreachable!("the first phase begins with the clients");
        };
        previous.time.end = clients.now();
        next.reach = reach.clone();
        reach
    }

    fn check(&mut self, clients: &Clients, probes: &[Probe], workloads: &[Box<dyn Workload>]) {
        for (index, host) in self.testbed.cluster.hosts.iter_mut().enumerate() {
            if let Some(status) = host.end() {
                self.report.problems.push(format!("host {index} ended with {status}"));
            }
        }
        // A fault that panicked has not been healed.
        self.testbed.namespace.drop_packets(&[]);
        let outages = probes.iter().map(|probe| (probe, probe.longest_outage(&self.phases)));
        self.report.add_outages(outages.collect());
        for workload in workloads {
            let mut session = clients.session(self.random.fork());
            let findings = workload.check(&mut session, &self.testbed.running());
            self.report.add_findings(findings);
        }
    }
}
