//! A host that lags behind switches the types of a deploy together, and its new code waits for the rest.

use super::*;

fn kinds() -> [GrainType; 2] {
    ["a", "b"].map(|name| GrainType::new(name).unwrap())
}

impl Host {
    async fn deploy_both(&self, modules: [u64; 2]) {
        let mut switches = Vec::new();
        for (kind, n) in kinds().iter().zip(modules) {
            switches.push(self.modules.plan_deploy(kind, module(n).into()).await.unwrap());
        }
        self.modules.apply(switches).await.unwrap().unwrap();
    }

    /// The revisions that run, which must be those that a start would find.
    fn currents(&self) -> [u32; 2] {
        let running = kinds().map(|kind| (self.modules.current(&kind).unwrap().revision, kind));
        let stored = self.storage.currents().unwrap().into_iter();
        assert_eq!(Vec::from_iter(stored.map(|(kind, revision)| (revision, kind))), running);
        running.map(|(revision, _)| revision.0)
    }
}

/// Two hosts that both have the first deploy.
async fn start(agreement: &Arc<Agreement>) -> (Host, Host) {
    let engine = engine();
    let (maker, _) = Host::join(&engine, agreement).await;
    maker.deploy_both([0, 0]).await;
    (maker, Host::join(&engine, agreement).await.0)
}

#[tokio::test]
async fn a_type_that_cannot_be_compiled_holds_back_the_others_of_its_deploy() {
    let agreement = Agreement::new();
    let (maker, other) = start(&agreement).await;
    maker.deploy_both([1, 2]).await;
    agreement.lose(2);
    assert_eq!(other.adopt(&agreement).await.unwrap_err().code, Code::NoQuorum);
    assert_eq!(other.currents(), [1, 1]);

    // A grain that has been upgraded elsewhere may still run here.
    let [a, b] = kinds();
    let (old, new) = (other.modules.current(&a).unwrap(), maker.modules.current(&a).unwrap());
    assert!(other.modules.find_for(&old, &b).await.is_ok());
    assert_eq!(other.modules.find_for(&new, &b).await.unwrap_err().code, Code::NoQuorum);

    other.deploy(&b, 2).await;
    assert_eq!(other.currents(), [2, 2]);
}

#[tokio::test]
async fn following_one_type_switches_those_of_earlier_deploys_too() {
    let agreement = Agreement::new();
    let ((maker, other), [a, b]) = (start(&agreement).await, kinds());
    maker.deploy(&b, 1).await;
    let revision = maker.deploy(&a, 2).await;
    let revisions = other.modules.revisions(&a).unwrap();
    other.modules.wait_for(&revisions, revision).await.unwrap();
    assert_eq!(other.currents(), [2, 2]);
}

#[tokio::test]
async fn a_host_that_missed_a_rollback_learns_of_it_from_a_peer_and_moves_no_grain_meanwhile() {
    let agreement = Agreement::new();
    let (engine, [a, _]) = (engine(), kinds());
    let (maker, _) = start(&agreement).await;
    maker.deploy_both([1, 1]).await;
    let (other, _) = Host::join(&engine, &agreement).await;
    maker.modules.rollback(a.clone()).await.unwrap();

    let shut = agreement.gate.lock().await;
    let (modules, kind) = (other.modules.clone(), a.clone());
    let catching_up = tokio::spawn(async move { modules.catch_up_with(HostId([1; 16]), &kind).await });
    while other.modules.compiling_for().is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(other.modules.revisions(&a).unwrap().revision(), Revision(0));
    drop(shut);
    catching_up.await.unwrap().unwrap();
    assert_eq!(other.currents(), [1, 2]);
}

#[tokio::test]
async fn an_outdated_plan_changes_no_type() {
    let agreement = Agreement::new();
    let ((maker, other), [a, b]) = (start(&agreement).await, kinds());
    let mut switches = Vec::new();
    for kind in [&a, &b] {
        switches.push(other.modules.plan_deploy(kind, module(1).into()).await.unwrap());
    }
    maker.deploy(&b, 2).await;
    assert!(other.modules.apply(switches).await.unwrap().is_none());
    assert_eq!(other.currents(), [1, 2]);
}
