//! Interrupted writers, damaged objects and the checks that find them.

use super::*;

#[tokio::test]
async fn an_interrupted_backup_can_be_repeated_but_a_finished_one_stays() {
    let (directory, options) = (TempDir::new().unwrap(), Options::default());
    let create = || Writer::create(directory.path().to_str().unwrap(), &options);
    let batch = Batch {
        starts_base: true,
        ends_base: true,
        ..Batch::default()
    };
    let (mut first, mut second) = (create().await.unwrap(), create().await.unwrap());
    first.append(batch.clone()).await.unwrap();
    second.append(batch).await.unwrap();
    second.publish(None, Value::Null).await.unwrap();
    assert!(matches!(first.check().await, Err(ArchiveError::Superseded)));
    assert!(create().await.unwrap_err().to_string().contains("is not empty"));
}

#[tokio::test]
async fn a_damaged_manifest_costs_one_point() {
    let (directory, options) = (TempDir::new().unwrap(), Options::default());
    let url = directory.path().to_str().unwrap();
    for time_ms in 1..=3 {
        let mut writer = Writer::resume(url, &options, |_| true).await.unwrap();
        writer.check().await.unwrap();
        writer
            .append(Batch {
                time_ms,
                starts_base: true,
                ends_base: true,
                ..Batch::default()
            })
            .await
            .unwrap();
        writer.publish(Some(OWNER), Value::Null).await.unwrap();
        if time_ms == 2 {
            fs::write(
                files(&directory.path().join("manifests")).into_iter().max().unwrap(),
                "",
            )
            .unwrap();
        }
        let archive = Archive::open(url, &options).await.unwrap();
        let newest = archive.recovery_point(None).await;
        if time_ms == 2 {
            let error = newest.unwrap_err().to_string();
            assert!(error.contains(&format!("--at {}", format_time(1))), "{error}");
            assert_eq!(archive.recovery_point(Some(1)).await.unwrap().time_ms, 1);
        } else {
            assert_eq!(newest.unwrap().time_ms, time_ms);
        }
    }
}

/// Resumes the archive as after a failed point, and publishes a point that is a base or continues one.
async fn resumed_with_point(url: &str, time_ms: u64, is_base: bool) -> Writer {
    let mut writer = Writer::resume(url, &Options::default(), |_| true).await.unwrap();
    writer.check().await.unwrap();
    let batch = Batch {
        time_ms,
        starts_base: is_base,
        ends_base: is_base,
        ..Batch::default()
    };
    writer.append(batch).await.unwrap();
    writer.publish(Some(OWNER), Value::Null).await.unwrap();
    writer
}

#[tokio::test]
async fn a_truncated_run_is_found_without_reading_it() {
    let directory = TempDir::new().unwrap();
    let url = directory.path().to_str().unwrap();
    resumed_with_point(url, 1, true).await;
    let mut writer = resumed_with_point(url, 2, false).await;
    assert!(writer.find_missing().await.unwrap().is_none());
    let newest = files(&directory.path().join("runs")).into_iter().max().unwrap();
    fs::write(&newest, &fs::read(&newest).unwrap()[1..]).unwrap();
    let damage = writer.find_missing().await.unwrap().unwrap().to_string();
    assert!(damage.contains("truncated") && writer.is_broken(), "{damage}");
}

#[tokio::test]
async fn each_new_run_is_read_back_once() {
    let directory = TempDir::new().unwrap();
    let url = directory.path().to_str().unwrap();
    let base = resumed_with_point(url, 1, true).await.reader();
    let read = base.read_back(&ReadBack::default()).await.unwrap();
    let mut writer = resumed_with_point(url, 2, false).await;
    let later = writer.reader().read_back(&read).await.unwrap();
    let newest = files(&directory.path().join("runs")).into_iter().max().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    bytes[8] ^= 1;
    fs::write(&newest, bytes).unwrap();
    assert!(writer.reader().read_back(&later).await.is_ok());
    let (point, damage) = writer.reader().read_back(&read).await.unwrap_err();
    assert!(matches!(damage, ArchiveError::Damaged(_)), "{damage}");
    assert!(writer.give_up(point) && writer.is_broken() && !writer.give_up(point));
}

#[tokio::test]
async fn at_most_one_of_two_backups_to_one_place_succeeds() {
    let directory = TempDir::new().unwrap();
    let (url, options) = (directory.path().to_str().unwrap(), Options::default());
    let mut first = Writer::create(url, &options).await.unwrap();
    let mut second = Writer::create(url, &options).await.unwrap();
    let results = <[_; 2]>::from(tokio::join!(first.publish_backup(), second.publish_backup()));
    let kept = files(&directory.path().join("manifests")).len();
    assert!(kept <= 1 && results.iter().flatten().count() == kept, "{results:?}");
}

#[tokio::test]
async fn unused_objects_are_deleted_although_every_writer_fails() {
    let (directory, retention) = (TempDir::new().unwrap(), Duration::from_millis(50));
    let (url, mut garbage) = (directory.path().to_str().unwrap(), Garbage::default());
    let (first, unused) = (
        resumed_with_point(url, 1, true).await,
        directory.path().join("runs/unused"),
    );
    fs::write(&unused, "x").unwrap();
    first.collect_garbage(&mut garbage, retention).await.unwrap();
    assert!(unused.exists());
    tokio::time::sleep(retention).await;
    let second = resumed_with_point(url, 2, false).await;
    second.collect_garbage(&mut garbage, retention).await.unwrap();
    assert!(!unused.exists());
}
