//! The Rust client with the grain crate's types, and the Python client with generated ones.

use granary_client::{Client, Committed, Error};
use granary_tests::{Host, built, cli};
use wallet::{Deposit, Refusal, Wallet};

use super::driver::{has_interpreters, python};
use super::host_with;

pub(super) fn the_rust_client_has_the_grain_crates_types_and_is_send(host: &Host) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let client = Client::new(host.url()).unwrap();
    runtime.block_on(runtime.spawn(use_a_wallet(client))).unwrap().unwrap();
}

async fn use_a_wallet(client: Client) -> Result<(), Error> {
    const LARGE: i64 = (1 << 60) + 1;
    let wallet = client.grain::<Wallet>("ann");
    let mut deposits = client.subscribe::<Deposit>("wallet", "ann", "deposits").await?;
    let mut left = wallet.left("€".to_owned(), None).watch().await?;
    assert_eq!(left.next().await.unwrap()?, "€0");

    assert_eq!(wallet.deposit(LARGE).await?, LARGE);
    assert_eq!(deposits.next().await.unwrap()?.data.amount, LARGE);
    assert_eq!(left.next().await.unwrap()?, format!("€{LARGE}"));
    let refusal = wallet.withdraw(LARGE + 2).await.unwrap_err();
    assert_eq!(refusal.into_guest()?, Refusal::Missing { amount: 2 });

    let payment = wallet.pay(LARGE - 1).start().await?;
    wallet.approve(true).send().await?;
    assert_eq!(payment.result().await?, 1);
    assert_eq!(wallet.balance().fresh().await?, 1);

    wallet.open(Some("Ann".to_owned()), "17".to_owned()).await?;
    let found = client.find::<Wallet>().by_number().equals("17").one().await?.unwrap();
    assert_eq!((found.key.as_str(), found.row.balance), ("ann", 1));
    let mut rows = client.find::<Wallet>().by_owner().prefix("A").rows();
    assert_eq!(rows.next().await.unwrap()?.row, found.row);
    assert!(rows.next().await.is_none());

    // JSON would turn it into `null`, which the method takes for no rate.
    let not_a_number = wallet.convert(Some(f64::NAN)).await.unwrap_err();
    assert_eq!(not_a_number.code(), "bad_arguments");
    let mismatch = client
        .call::<String>("wallet", "ann", "deposit", &(1,))
        .await
        .unwrap_err();
    assert_eq!((mismatch.code(), mismatch.committed()), ("bad_reply", Committed::Yes));
    let misplaced = client.find::<Wallet>().by_owner().gt(1).equals("Ann").all().await;
    assert_eq!(misplaced.unwrap_err().code(), "bad_arguments");
    Ok(())
}

#[test]
fn the_rust_client_names_a_wrong_setting() {
    let said = |built: Result<Client, Error>| built.unwrap_err().to_string();
    assert!(said(Client::new("localhost:7777")).contains("expected http://"));
    assert!(!said(Client::new("http://ann:secret@localhost")).contains("secret"));
    assert!(said(Client::builder([""; 0]).build()).contains("at least one host"));
    let builder = || Client::builder(["https://localhost"]);
    assert!(said(builder().root_certificates("ca.pem").build()).contains("contents of a PEM file"));
    assert!(!format!("{:?}", builder().token("secret").build()).contains("secret"));
}

/// `cargo xtask lint` type-checks the example against the generated module.
#[test]
fn the_python_example_runs_with_the_types_that_are_generated_today() {
    if !has_interpreters() {
        return;
    }
    let host = host_with(&[]);
    let example = built::repository().join("tools/client-python/example");
    let generated = cli::run(python().args(["-m", "granary_client.generate", "--host", &host.url()]));
    let stored = std::fs::read_to_string(example.join("grains.py")).unwrap();
    assert!(
        generated.stdout == stored,
        "example/grains.py is stale:\n{}",
        generated.ok()
    );
    cli::run(python().arg(example.join("main.py")).arg(host.url())).ok();
}

#[test]
fn the_python_client_passes_its_unit_tests() {
    if !has_interpreters() {
        return;
    }
    let tests = built::repository().join("tools/client-python/test");
    cli::run(
        python()
            .args(["-m", "unittest", "discover", "--start-directory"])
            .arg(tests),
    )
    .ok();
}
