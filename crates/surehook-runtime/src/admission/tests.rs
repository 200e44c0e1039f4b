//! The slots belong to the process, so these tests take turns.

use std::pin::pin;

use futures_util::FutureExt as _;

use super::*;

const LIMIT: usize = 100 * MIB;

static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A request that has been charged this much, and keeps its slot.
async fn holding(bytes: usize) -> Account {
    let account = Account::with_limit(IfBusy::Repeat, LIMIT);
    account.meter(charge(bytes)).await.unwrap();
    account
}

#[tokio::test]
async fn charges_add_up_unless_they_are_transient_or_exempt() {
    let _turn = TURN.lock().await;
    charge(usize::MAX).await.unwrap();
    let account = Account::with_limit(IfBusy::Wait, LIMIT);
    let request = async {
        for _ in 0..10 {
            transient(charge(LIMIT)).await.unwrap();
            exempt(charge(LIMIT + 1)).await.unwrap();
        }
        assert!(!is_filling_up());
        charge(LIMIT / 2).await.unwrap();
        assert!(is_filling_up());
        assert_eq!(transient(charge(LIMIT / 2 + 1)).await, Err(MemoryRefusal::TooLarge(LIMIT)));
        // A change can still record its failure.
        charge(1).await.unwrap();
    };
    account.meter(request).await;
    assert_eq!(account.refusal(), Some(MemoryRefusal::TooLarge(LIMIT)));
}

#[tokio::test]
async fn a_read_fails_at_once_and_is_repeated_in_its_turn() {
    let _turn = TURN.lock().await;
    let large = holding(LIMIT).await;
    let read = Account::with_limit(IfBusy::Repeat, LIMIT);
    assert_eq!(read.meter(charge(LIMIT)).await, Err(MemoryRefusal::Busy));
    assert_eq!(read.meter(charge(0)).await, Err(MemoryRefusal::Busy), "it must not go on to change anything");

    let mut waiting = pin!(read.wait_for_slot());
    assert!(waiting.as_mut().now_or_never().is_none());
    // A large request delays no smaller one.
    holding(MEDIUM_BYTES_MAX).await;
    let slot = large.into_slot(LIMIT);
    assert!(slot.is_contended());
    drop(slot);
    waiting.await.unwrap();
    read.meter(charge(LIMIT)).await.unwrap();
    assert!(read.refusal().is_none());
}

#[tokio::test]
async fn a_change_waits_in_place_for_any_slot_that_is_large_enough() {
    let _turn = TURN.lock().await;
    let large = holding(LIMIT).await;
    let mut medium = Vec::new();
    for _ in 0..6 {
        medium.push(holding(MEDIUM_BYTES_MAX).await);
    }
    holding(SMALL_BYTES_MAX).await;
    let change = Account::with_limit(IfBusy::Wait, LIMIT);
    let mut waiting = pin!(change.meter(charge(SMALL_BYTES_MAX + 1)));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert!(large.into_slot(SMALL_BYTES_MAX).is_empty());
    waiting.await.unwrap();
    assert!(change.meter(async { is_large() }).await);
}

#[tokio::test]
async fn a_medium_response_frees_the_large_slot() {
    let _turn = TURN.lock().await;
    let slot = holding(LIMIT).await.into_slot(MEDIUM_BYTES_MAX);
    assert!(!slot.is_empty());
    holding(LIMIT).await;
}
