//! Renewals, on a paused clock.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use object_store::StaticCredentialProvider;
use object_store::gcp::GcpCredential;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// The credential is the number of the fetch.
#[derive(Default)]
struct Counting {
    fetches: AtomicUsize,
    lifetime: Option<Duration>,
    hangs: AtomicBool,
    has_changed: AtomicBool,
}

#[async_trait]
impl Source for Counting {
    type Credential = usize;

    async fn fetch(&self) -> object_store::Result<Fetched<usize>> {
        self.has_changed.store(false, Ordering::SeqCst);
        if self.hangs.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        Ok(Fetched {
            credential: Arc::new(self.fetches.fetch_add(1, Ordering::SeqCst)),
            lifetime: self.lifetime,
        })
    }

    async fn may_have_changed(&self) -> bool {
        self.has_changed.load(Ordering::SeqCst)
    }
}

/// The credential, which must be there without a wait.
async fn at_once(renewed: &Renewed<Counting>) -> usize {
    let began = Instant::now();
    let credential = renewed.get_credential().await.unwrap();
    assert_eq!(began.elapsed(), Duration::ZERO);
    *credential
}

#[tokio::test(start_paused = true)]
async fn a_source_that_hangs_delays_no_request_while_the_credentials_are_valid() {
    let renewed = Renewed::start(Counting {
        lifetime: Some(60 * MINUTE),
        ..Counting::default()
    });
    assert_eq!(at_once(&renewed).await, 0);
    sleep(54 * MINUTE).await;
    assert_eq!(at_once(&renewed).await, 0);
    renewed.source.hangs.store(true, Ordering::SeqCst);
    for _ in 0..359 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(at_once(&renewed).await, 0);
    }
    sleep(Duration::from_secs(2)).await;
    let error = renewed.get_credential().await.unwrap_err().to_string();
    assert!(error.contains("does not respond"), "{error}");

    renewed.source.hangs.store(false, Ordering::SeqCst);
    sleep(MINUTE).await;
    assert_eq!(at_once(&renewed).await, 1);
    sleep(56 * MINUTE).await;
    assert_eq!(at_once(&renewed).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_change_is_taken_over_without_a_request_even_if_the_first_attempt_fails() {
    let renewed = Renewed::start(Counting::default());
    sleep(MINUTE).await;
    assert_eq!(at_once(&renewed).await, 0);
    sleep(600 * MINUTE).await;
    assert_eq!(at_once(&renewed).await, 0);
    renewed.source.has_changed.store(true, Ordering::SeqCst);
    sleep(2 * POLL).await;
    assert_eq!(at_once(&renewed).await, 1);

    renewed.source.hangs.store(true, Ordering::SeqCst);
    renewed.source.has_changed.store(true, Ordering::SeqCst);
    sleep(2 * POLL).await;
    renewed.source.hangs.store(false, Ordering::SeqCst);
    sleep(FETCH_TIMEOUT + RETRY).await;
    assert_eq!(at_once(&renewed).await, 2);
}

#[tokio::test]
async fn a_value_that_no_header_can_hold_is_an_error() {
    for (bearer, is_valid) in [("ya29.a0-_~+/=", true), ("", true), ("a\nb", false)] {
        let bearer = bearer.to_owned();
        let provider = StaticCredentialProvider::new(GcpCredential { bearer });
        assert_eq!(Tokens(Arc::new(provider)).fetch().await.is_ok(), is_valid);
    }
    assert!(aws_credential("a\nb", "secret", None).is_err());
    assert!(aws_credential("id", "secret", Some("a\nb")).is_err());
}
