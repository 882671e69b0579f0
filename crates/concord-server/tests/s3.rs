//! Backups in a bucket. The tests use a small S3 server, which checks signatures and can inject faults.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod commands;
mod empty_nodes;
mod encryption;
mod faults;
mod from_archive;
mod health;
mod instances;
mod manual;
mod other_servers;
mod past;
mod renewal;
mod server;
mod signature;
mod whole;

use std::path::Path;

use concord_kv::config::{S3Config, S3Credentials};
use concord_kv::{Concord, Config, Secret};

use server::{KEY_ID, REGION, SECRET_KEY, Server};

/// A bucket of that server, and a place in it.
const URL: &str = "s3://backups/of/us";

/// The right keys.
fn keys() -> S3Credentials {
    S3Credentials::Keys {
        id: KEY_ID.to_owned(),
        secret: Secret::new(SECRET_KEY),
        session_token: None,
    }
}

fn bucket(server: &Server, url: &str, credentials: S3Credentials) -> S3Config {
    let mut bucket = S3Config::new(url, credentials).unwrap();
    bucket.endpoint = Some(server.endpoint());
    bucket.region = REGION.to_owned();
    bucket.path_style = true;
    bucket.allow_http = true;
    bucket
}

fn config(dir: &Path, bucket: S3Config) -> Config {
    let mut config = Config::at(dir);
    config.log.segment_bytes = 1 << 20;
    config.backup.s3 = Some(bucket);
    // Many tests begin with a bucket that fails, or that has backups.
    config.allow_new_cluster = Some(true);
    config
}

/// A node whose backups go to that server.
async fn open(dir: &Path, server: &Server) -> Concord {
    let config = config(dir, bucket(server, URL, keys()));
    Concord::open(config).await.unwrap()
}
