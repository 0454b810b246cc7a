//! The policy over a scripted store, on a paused clock.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use async_trait::async_trait;
use futures::future::join_all;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::memory::InMemory;
use object_store::signer::Method;
use proptest::collection::vec;
use proptest::prelude::*;
use strandline_types::ObjectKind;

use super::caller::READ_HEDGING;
use super::*;
use crate::planner::tests::remote_segment;
use crate::store::error_text::{describe, is_throttling, is_transient, is_unsent};
use crate::store::transport::{failure, request};

const CALLERS: [Caller; 8] = [
    Caller::Consumer,
    Caller::Seek,
    Caller::Bootstrap,
    Caller::Upload,
    Caller::Relay,
    Caller::Background,
    Caller::Maintenance,
    Caller::Operator,
];
const SECOND: Duration = Duration::from_secs(1);
/// In place of a status: no response comes.
const HANG: u16 = 0;

#[derive(Debug, Default)]
struct Script {
    /// The status of the requests whose path contains the text. All others get 200.
    faults: Mutex<Vec<(String, u16)>>,
    requests: AtomicUsize,
}

#[derive(Debug)]
struct Scripted(Arc<Script>);

#[async_trait]
impl HttpService for Scripted {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.0.requests.fetch_add(1, Ordering::Relaxed);
        let faults = self.0.faults.lock().clone();
        let path = request.uri().path();
        let fault = faults.iter().find(|(part, _)| path.contains(part));
        let status = fault.map_or(200, |(_, status)| *status);
        if status == HANG {
            std::future::pending::<()>().await;
        }
        let body = format!("<Error><Code>Code{status}</Code></Error>");
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = status.try_into().unwrap();
        Ok(response)
    }
}

struct Store {
    script: Arc<Script>,
    policy: Arc<StorePolicy>,
    client: HttpClient,
}

impl Store {
    fn failing(part: &str, status: u16) -> Self {
        let script = Arc::new(Script::default());
        let policy = Arc::new(StorePolicy::of_http());
        let client = HttpClient::new(Retries {
            inner: HttpClient::new(Scripted(script.clone())),
            policy: policy.clone(),
        });
        let store = Self {
            script,
            policy,
            client,
        };
        store.fail(part, status);
        store
    }

    fn fail(&self, part: &str, status: u16) {
        self.script.faults.lock().insert(0, (part.into(), status));
    }

    fn heal(&self) {
        self.script.faults.lock().clear();
    }

    /// The requests since the last call.
    fn take_requests(&self) -> usize {
        self.script.requests.swap(0, Ordering::Relaxed)
    }

    fn health(&self) -> StoreHealth {
        self.policy.health.lock().health(now())
    }

    async fn send(&self, caller: Caller, method: Method, key: &str) -> object_store::Result<u16> {
        let url = format!("http://store.test/bucket/{key}").parse().unwrap();
        let request = request(method, &url, String::new())?;
        let response = caller.scope(self.client.execute(request)).await;
        Ok(response.map_err(failure)?.status().as_u16())
    }

    async fn get(&self, caller: Caller, key: &str) -> object_store::Result<u16> {
        self.send(caller, Method::GET, key).await
    }

    /// Reads as a waiting consumer does.
    async fn consume(&self, key: String) {
        while !matches!(self.get(Caller::Consumer, &key).await, Ok(200)) {
            sleep(Caller::Consumer.pause()).await;
        }
    }

    async fn crowd(&self, consumers: usize) {
        join_all((0..consumers).map(|number| self.consume(format!("bad/{number}")))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_rate_of_failing_requests_does_not_grow_with_the_consumers() {
    for (status, consumers) in [(403, 1), (403, 200), (503, 1), (503, 200)] {
        let store = Store::failing("bad", status);
        let outage = async {
            sleep(2 * SECOND).await;
            assert!(store.take_requests() <= 2 * consumers + 15);
            sleep(60 * SECOND).await;
            let requests = store.take_requests();
            assert!(
                (100..=310).contains(&requests),
                "{status}, {consumers}: {requests}"
            );
            store.heal();
            now()
        };
        let (healed, ()) = tokio::join!(outage, store.crowd(consumers));
        assert!(now() - healed < SECOND, "{status}, {consumers}");
        assert_eq!(store.health(), StoreHealth::default());
    }
}

#[tokio::test(start_paused = true)]
async fn missing_and_rejected_segments_hold_back_consumers_and_no_other_caller() {
    let key = |number| remote_segment(number, number + 1).key(ObjectKind::Log);
    for (status, consumers) in [(404, 20), (404, 200), (400, 200)] {
        let store = Store::failing("", status);
        let keys: Vec<_> = (0..consumers).map(key).collect();
        let outage = async {
            sleep(2 * SECOND).await;
            store.take_requests();
            sleep(10 * SECOND).await;
            assert!((40..=55).contains(&store.take_requests()), "{status}");
            for key in &keys {
                for caller in [Caller::Operator, Caller::Maintenance] {
                    assert_eq!(store.get(caller, key).await.unwrap(), status);
                    assert_ne!(store.take_requests(), 0, "{caller:?}");
                }
            }
            store.heal();
            now()
        };
        let crowd = join_all(keys.iter().map(|key| store.consume(key.clone())));
        let (healed, _) = tokio::join!(outage, crowd);
        assert!(now() - healed < SECOND, "{status}, {consumers}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_recovers_after_any_two_kinds_of_failure() {
    let key = remote_segment(0, 1).key(ObjectKind::Log);
    let statuses = [400, 403, 404, 500, 503];
    for (first, second) in statuses.into_iter().flat_map(|a| statuses.map(|b| (a, b))) {
        let store = Store::failing("", first);
        let outage = async {
            sleep(5 * SECOND).await;
            store.fail("", second);
            // The rejections of a consumer's reads do not hold these requests back.
            for _ in 0..2 {
                let _ = store.get(Caller::Background, &key).await;
            }
            sleep(5 * SECOND).await;
            store.heal();
            now()
        };
        let reading = timeout(60 * SECOND, store.consume(key.clone()));
        let (_, healed) = tokio::join!(reading, outage);
        assert!(now() - healed < SECOND, "{first}, then {second}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_read_of_a_missing_object_still_gets_status_404() {
    let store = Store::failing("", 404);
    let key = remote_segment(0, 1).key(ObjectKind::Log);
    for _ in 0..20 {
        assert_eq!(store.get(Caller::Consumer, &key).await.unwrap(), 404);
    }
    assert!(store.take_requests() < 10);
}

#[tokio::test(start_paused = true)]
async fn a_failing_object_is_reported_only_for_a_client_and_a_missing_one_never() {
    let key = remote_segment(0, 1).key(ObjectKind::Log);
    for (caller, status, expected) in [
        (Caller::Consumer, 403, Some(Failure::Denied)),
        (Caller::Consumer, 404, None),
        (Caller::Background, 403, None),
        (Caller::Maintenance, 403, None),
        (Caller::Operator, 403, None),
    ] {
        let store = Store::failing("", status);
        for _ in 0..20 {
            assert_eq!(store.get(caller, &key).await.unwrap(), status);
            sleep(SECOND / 2).await;
        }
        let reported = store.policy.back_off.lock().lasting_read_failure(now());
        assert_eq!(reported, expected, "{caller:?}, {status}");
    }
}

#[tokio::test(start_paused = true)]
async fn objects_that_keep_failing_delay_no_other_and_are_not_released_by_it() {
    for status in [403, 503] {
        let store = Store::failing("bad", status);
        let bystander = async {
            sleep(2 * SECOND).await;
            store.take_requests();
            for number in 0..100 {
                let key = format!("good/{number}");
                let began = now();
                assert_eq!(store.get(Caller::Consumer, &key).await.unwrap(), 200);
                assert_eq!(now(), began);
                sleep(SECOND / 10).await;
            }
            assert!(store.take_requests() <= 100 + 55);
            // An object that fails for a moment does not queue behind the chronic ones.
            sleep(30 * SECOND).await;
            store.fail("good", status);
            assert!(timeout(SECOND, store.consume("good".into())).await.is_err());
            store.fail("good", 200);
            timeout(SECOND, store.consume("good".into())).await.unwrap();
            store.heal();
        };
        tokio::join!(bystander, store.crowd(200));
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_outlasts_throttling_beside_consumers() {
    let store = Store::failing("", 503);
    let keys: Vec<_> = (0..32).map(|number| number.to_string()).collect();
    let reads = join_all(keys.iter().map(|key| store.get(Caller::Operator, key)));
    let healing = async {
        sleep(20 * SECOND).await;
        store.heal();
    };
    let began = now();
    let (reads, (), ()) = tokio::join!(reads, healing, store.crowd(100));
    assert!(
        reads.iter().all(|read| matches!(read, Ok(200))),
        "{reads:?}"
    );
    assert!(now() - began < 22 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn each_caller_ends_within_its_deadline_and_names_the_throttling() {
    for caller in CALLERS {
        for status in [429, 503, 500] {
            let store = Store::failing("", status);
            let began = now();
            let error = store.get(caller, "key").await.unwrap_err();
            let case = format!("{caller:?}: {error}");
            assert!(now() - began < caller.deadline(), "{case}");
            assert!(is_transient(&error) && !is_unsent(&error), "{case}");
            assert_eq!(is_throttling(&describe(&error)), status != 500, "{case}");
            if caller.rules().patience == Patience::OutlastsThrottling && status != 500 {
                assert!(
                    now() - began >= caller.deadline().saturating_sub(SECOND),
                    "{case}"
                );
            } else {
                assert_eq!(
                    store.take_requests(),
                    1 + caller.rules().retries as usize,
                    "{case}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_turn_fails_with_the_last_error_and_is_not_billed() {
    let store = Store::failing("", 503);
    let _ = timeout(SECOND, store.crowd(100)).await;
    store.take_requests();
    let reads = join_all((0..10).map(|_| store.get(Caller::Relay, "bad/0"))).await;
    let errors = reads.into_iter().map(Result::unwrap_err);
    let unsent: Vec<_> = errors.filter(is_unsent).collect();
    assert!(
        unsent.len() >= 8 && store.take_requests() <= 2,
        "{unsent:?}"
    );
    let meter = crate::meter::Meter::default();
    for error in unsent {
        assert!(describe(&error).contains("busy: Code503"), "{error}");
        meter.count::<()>(Operation::Get, 0, &Err(error));
    }
    assert_eq!(meter.read(Operation::Get), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_hang_is_reported_before_its_timeout_and_fails_no_other_read() {
    let store = Store::failing("bad", HANG);
    let checks = async {
        sleep(SILENCE + SECOND).await;
        assert_eq!(store.health().failing_reads.unwrap().last, Failure::Hung);
        assert_eq!(store.get(Caller::Consumer, "good").await.unwrap(), 200);
    };
    tokio::select! {
        () = store.crowd(300) => panic!("a hung read has ended"),
        () = checks => {}
    }

    // One hung object among working ones is no failure of the store.
    let others = async {
        sleep(SECOND).await;
        store.get(Caller::Consumer, "good").await.unwrap();
    };
    let _ = tokio::join!(timeout(2 * SILENCE, store.crowd(1)), others);
    assert_eq!(store.health(), StoreHealth::default());
}

#[tokio::test(start_paused = true)]
async fn reads_that_work_end_the_report_of_a_hung_write_only_after_that_write() {
    let store = Store::failing("bad", HANG);
    let writes_after_a_read = || async {
        store.get(Caller::Consumer, "good").await.unwrap();
        store.health().failing_writes.map(|failing| failing.last)
    };
    let write = store
        .policy
        .watch(Access::Write, Some(SILENCE), std::future::pending());
    let checks = async {
        sleep(60 * SECOND).await;
        assert_eq!(writes_after_a_read().await, Some(Failure::Hung));
    };
    tokio::select! {
        () = write => panic!("a hung write has ended"),
        () = checks => {}
    }
    assert_eq!(writes_after_a_read().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_denial_and_a_missing_object_stay_visible_through_an_outage() {
    let key = remote_segment(0, 1).key(ObjectKind::Log);
    let caller = Caller::Consumer;
    let store = Store::failing("", 404);
    assert_eq!(store.get(caller, "marker").await.unwrap(), 404);
    assert_eq!(store.health(), StoreHealth::default());
    assert_eq!(store.get(caller, &key).await.unwrap(), 404);
    store.fail("", 403);
    assert_eq!(store.send(caller, Method::DELETE, "x").await.unwrap(), 403);
    assert!(!store.health().has_denied, "deletes may be denied");
    let began = now();
    assert_eq!(store.get(caller, "x").await.unwrap(), 403);
    store.fail("", 503);
    store.get(caller, "y").await.unwrap_err();
    store.heal();
    store.send(caller, Method::PUT, "x").await.unwrap();
    let failing = Some(Failing {
        since: began,
        failures: 5,
        last: Failure::Throttled,
    });
    let mut expected = StoreHealth {
        failing_reads: failing,
        failing_writes: None,
        has_denied: true,
        lacks_bucket: false,
        missing_keys: vec![key.clone()],
    };
    assert_eq!(store.health(), expected);

    sleep(20 * SECOND).await;
    store.send(caller, Method::PUT, "x").await.unwrap();
    expected.failing_reads = None;
    assert_eq!(store.health(), expected);
    store.get(caller, "x").await.unwrap();
    expected.has_denied = false;
    assert_eq!(store.health(), expected);
    store.get(caller, &key).await.unwrap();
    assert_eq!(store.health(), StoreHealth::default());
}

#[tokio::test(start_paused = true)]
async fn only_the_same_request_ends_the_denial_of_a_segment() {
    let key = remote_segment(0, 1).key(ObjectKind::Log);
    let side = remote_segment(0, 1).key(ObjectKind::Side);
    let caller = Caller::Consumer;
    let store = Store::failing("", 403);
    assert_eq!(store.get(caller, &key).await.unwrap(), 403);
    store.heal();
    store.get(caller, "marker").await.unwrap();
    store.get(caller, &side).await.unwrap();
    store.send(caller, Method::HEAD, &key).await.unwrap();
    assert!(store.health().has_denied);
    store.get(caller, &key).await.unwrap();
    assert_eq!(store.health(), StoreHealth::default());
}

#[tokio::test(start_paused = true)]
async fn rejected_uploads_are_failures_and_rejected_probes_are_not() {
    let key = remote_segment(0, 1).key(ObjectKind::Log);
    for status in [400, 409] {
        let store = Store::failing("", status);
        let put = async |key| store.send(Caller::Upload, Method::PUT, key).await.unwrap();
        assert_eq!(put("probe/1").await, status);
        assert_eq!(store.health(), StoreHealth::default());
        assert_eq!(put(&key).await, status);
        assert_eq!(
            store.health().failing_writes.unwrap().last,
            Failure::Rejected
        );
        store.heal();
        put(&key).await;
        assert_eq!(store.health(), StoreHealth::default());
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_multipart_upload_does_not_end_the_rejection_of_completions() {
    let key = remote_segment(0, 1).key(ObjectKind::Log);
    let store = Store::failing("", 400);
    let send = async |method, query| {
        let address = format!("{key}?{query}");
        store.send(Caller::Upload, method, &address).await.unwrap()
    };
    for attempt in 1..=3 {
        store.heal();
        send(Method::POST, "uploads=").await;
        send(Method::PUT, "partNumber=1&uploadId=u").await;
        store.fail("", 400);
        send(Method::POST, "uploadId=u").await;
        assert_eq!(store.health().failing_writes.unwrap().failures, attempt);
    }
    store.heal();
    send(Method::POST, "uploadId=u").await;
    assert_eq!(store.health(), StoreHealth::default());
}

#[tokio::test(start_paused = true)]
async fn a_file_of_a_directory_that_keeps_failing_is_reported_beside_files_that_work() {
    let policy = StorePolicy::default();
    let read = async |name: &str, works: bool| {
        let result = works
            .then_some(())
            .ok_or_else(|| object_store::Error::Generic {
                store: "file",
                source: Box::new(std::io::Error::from(std::io::ErrorKind::PermissionDenied)),
            });
        let path = Path::from(name);
        let call = policy.watch_call(Access::Read, &path, 0, std::future::ready(result));
        assert_eq!(Caller::Consumer.scope(call).await.is_ok(), works);
    };
    let reported = || policy.back_off.lock().lasting_read_failure(now());
    for _ in 0..6 {
        assert_eq!(reported(), None);
        read("bad", false).await;
        read("good", true).await;
    }
    assert_eq!(reported(), Some(Failure::Denied));
    read("bad", true).await;
    assert_eq!(reported(), None);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_hangs_is_reported_beside_files_that_work_until_it_responds() {
    let policy = StorePolicy::default();
    let read = async |name: &str, seconds: u64| {
        let call = async {
            sleep(Duration::from_secs(seconds)).await;
            Ok(())
        };
        let path = Path::from(name);
        let watching = policy.watch_call(Access::Read, &path, 0, call);
        watching.await.unwrap();
    };
    let reported = || policy.back_off.lock().lasting_read_failure(now());
    let others = async {
        sleep(Duration::from_millis(500)).await;
        for second in 1..60 {
            read("good", 1).await;
            assert_eq!(reported(), (second >= 10).then_some(Failure::Hung));
        }
    };
    tokio::join!(read("hung", 60), others);
    assert_eq!(reported(), None);
}

#[tokio::test(start_paused = true)]
async fn throttling_leaves_an_operator_the_retries_for_other_errors() {
    for (throttled, succeeds) in [(10 * SECOND, true), (28 * SECOND, false)] {
        let store = Store::failing("", 503);
        let script = async {
            sleep(throttled).await;
            store.fail("", 500);
            sleep(2 * SECOND).await;
            store.heal();
        };
        let (read, ()) = tokio::join!(store.get(Caller::Operator, "key"), script);
        match read {
            Ok(status) => assert!(succeeds && status == 200),
            Err(error) => assert!(!succeeds && is_throttling(&describe(&error)), "{error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_request_is_hedged_by_its_callers_rule_and_billed() {
    let memory = Arc::new(InMemory::new());
    let store = RemoteStore::over(memory.clone(), memory, "", "memory".into(), Arc::default());
    let run = async |caller| {
        let attempts = AtomicUsize::new(0);
        let attempt = || async {
            assert_eq!(Caller::current(), Some(caller));
            let number = attempts.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(if number == 0 { 2500 } else { 50 })).await;
            Ok::<_, ()>(number)
        };
        let began = now();
        let winner = store.hedged(caller, Operation::Put, attempt).await.unwrap();
        (winner, (now() - began).as_millis() / 50)
    };
    assert_eq!(run(Caller::Relay).await, (1, 3));
    assert_eq!(run(Caller::Upload).await, (0, 50));
    store
        .policy
        .health
        .lock()
        .note_failure(Access::Write, Failure::Throttled, now());
    assert_eq!(run(Caller::Relay).await, (0, 50));
    assert_eq!(store.hedged_requests(Caller::Relay, Operation::Put), 1);
    assert_eq!(store.meter.read(Operation::Put), (1, 0, 0));
}

#[test]
fn the_manual_has_each_row_of_the_table() {
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/STORES.md");
    let manual = std::fs::read_to_string(manual).unwrap();
    for caller in CALLERS {
        let rules = caller.rules();
        let row = format!(
            "| {} s | {} | {} ms | {} ms | {} |",
            rules.deadline.as_secs(),
            rules.retries,
            rules.first_pause.as_millis(),
            rules.longest_pause.as_millis(),
            if rules.patience == Patience::FailsFast {
                "fails"
            } else {
                "waits"
            },
        );
        let name = format!("| {caller:?}").to_lowercase();
        let mut lines = manual.lines();
        assert!(
            lines.any(|line| line.starts_with(&name) && line.contains(&row)),
            "{name} {row}"
        );
    }
}

proptest! {
    #[test]
    fn hedges_stay_within_their_budget(latencies in vec(0..3000_u64, 0..500)) {
        let mut budget = HedgeBudget::new(READ_HEDGING);
        let hedged = latencies.iter().filter(|ms| {
            budget.note_response(Duration::from_millis(**ms));
            budget.try_hedge()
        });
        prop_assert_eq!(hedged.count(), latencies.len() / 25);
    }
}
