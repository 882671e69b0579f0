//! Compares the generated code in `src/pb` with the definitions in `proto`.
//!
//! To write the code again after a change of the definitions:
//!
//! ```sh
//! CONCORD_GENERATE=1 cargo xtask test etcd generated::
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use prost::Message as _;

/// Messages that contain a password or a token. Their `Debug` is written by hand, without it.
const SECRET: [&str; 4] = [
    "etcdserverpb.AuthUserAddRequest",
    "etcdserverpb.AuthUserChangePasswordRequest",
    "etcdserverpb.AuthenticateRequest",
    "etcdserverpb.AuthenticateResponse",
];

#[test]
fn the_code_is_that_of_the_definitions() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let proto = root.join("proto");
    let files = [
        "mvccpb.proto",
        "authpb.proto",
        "etcdserverpb.proto",
        "v3lockpb.proto",
        "v3electionpb.proto",
    ];
    let described = protox::compile(files, [&proto]).expect("the definitions are valid");
    let out = tempfile::tempdir().expect("a temporary directory");
    let mut config = tonic_prost_build::Config::new();
    config.bytes(["."]);
    config.skip_debug(SECRET);
    tonic_prost_build::configure()
        .build_client(false)
        .build_transport(false)
        .out_dir(out.path())
        .compile_fds_with_config(described.clone(), config)
        .expect("code for the definitions");
    let mut generated: Vec<(PathBuf, Vec<u8>)> = fs::read_dir(out.path())
        .expect("the directory is readable")
        .map(|entry| {
            let path = entry.expect("a readable entry").path();
            let code = fs::read_to_string(&path).expect("the generated file is readable");
            (
                path.file_name().expect("a file has a name").into(),
                with_plain_futures(&code).into_bytes(),
            )
        })
        .collect();
    generated.push(("descriptor.bin".into(), described.encode_to_vec()));
    let to_write = std::env::var_os("CONCORD_GENERATE").is_some();
    for (name, code) in generated {
        let committed = root.join("src/pb").join(&name);
        if to_write {
            fs::write(&committed, &code).expect("the file is writable");
        }
        let found = fs::read(&committed).unwrap_or_default();
        assert!(
            found == code,
            "{} is outdated: see the top of this file",
            committed.display()
        );
    }
}

/// Declares the methods of the services as functions that return a future. `async_trait` would add bounds with lifetimes
/// to them. With such bounds, the compiler examines all types of a node again for each method, which doubles its time.
fn with_plain_futures(code: &str) -> String {
    let code = code.replace("    #[async_trait]\n", "");
    let mut parts = code.split("        async fn ");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for method in parts {
        let (signature, rest) = method.split_once(";\n").expect("a declared method");
        let (inputs, output) = signature.split_once(") -> ").expect("a method has a result");
        plain += &format!("        fn {inputs}) -> impl Future<Output = {output}> + Send;\n{rest}");
    }
    plain
}
