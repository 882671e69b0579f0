//! The objects, and the client against a real node.

use std::collections::BTreeSet;

use clap::Parser;
use concord_server::{Concord, Config};

use super::client::{Client, Pace};
use super::objects::{Objects, Shape};
use super::*;

#[test]
fn objects_have_the_wanted_size_and_each_is_written_once() {
    let objects = Objects::of_mib(4);
    assert!(objects.bytes().abs_diff(4 << 20) < 200_000, "{}", objects.bytes());
    let order: Vec<u64> = objects.scattered(0..objects.count).collect();
    assert!(!order.is_sorted());
    assert!(BTreeSet::from_iter(order).into_iter().eq(0..objects.count));
    let mut sizes = (0..objects.count).map(|number| objects.value(number).len());
    assert!(sizes.all(|size| (2 << 10..=10 << 10).contains(&size)));
    assert_eq!(Objects::key(7).len(), 32);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_notices_a_missing_and_a_changed_object() {
    let config = Config::from(concord_handle::Config::temporary()).etcd("127.0.0.1:0");
    let node = Concord::open(config).await.unwrap();
    let client = Client::open(&node.etcd_address().unwrap().to_string())
        .await
        .unwrap();
    let objects = Objects::new(Shape::Kubernetes, 520);
    let pace = Pace {
        objects: 16,
        callers: 4,
    };
    client.load(&objects, 0..519, pace).await.unwrap();
    let counted = client.check_count(&objects).await;
    assert_eq!(counted, Err("the node has 519 of 520 objects".to_owned()));
    assert!(client.list(&objects, 520).await.is_err());

    let ((), _, slowest) = client
        .beside(client.load(&objects, 519..520, pace))
        .await
        .unwrap();
    assert!(!slowest.is_zero());
    client.check_count(&objects).await.unwrap();
    client.list(&objects, 520).await.unwrap();

    node.put(Objects::key(510), "other").await.unwrap();
    let listed = client.list(&objects, 520).await;
    assert_eq!(listed, Err("wrong answer: object 510 differs".to_owned()));
    node.shutdown().await.unwrap();
}

#[test]
fn empty_stores_are_rejected() {
    for flag in ["--one-mib", "--three-mib", "--beside-mib", "--objects", "--puts"] {
        assert!(CapacityOptions::try_parse_from(["capacity", flag, "1"]).is_ok());
        assert!(CapacityOptions::try_parse_from(["capacity", flag, "0"]).is_err());
    }
}
