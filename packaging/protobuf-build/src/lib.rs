//! Takes the place of the crate `protobuf-build`, which runs `protoc`, in raft-proto's build (ADR 87).
//!
//! It has only the calls that this one build script makes. The code generator is the same, behind a parser
//! that is written in Rust. A failure panics, which is how a build script reports one.
#![forbid(unsafe_code)]

use std::path::PathBuf;
use std::{env, fs};

use protobuf_codegen_pure::{Codegen, Customize};

/// Collects what to generate.
#[derive(Default)]
pub struct Builder(Codegen);

impl Builder {
    /// Without any input.
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Adds the files of a directory as inputs.
    pub fn search_dir_for_protos(&mut self, dir: &str) -> &mut Builder {
        for entry in fs::read_dir(dir).expect("raft-proto has this directory") {
            self.0.input(entry.expect("its sources are readable").path());
        }
        self
    }

    /// Adds directories in which imports are looked up.
    pub fn includes(&mut self, dirs: &[String]) -> &mut Builder {
        self.0.includes(dirs);
        self
    }

    /// Changes nothing, because the parser has these files built in.
    pub fn include_google_protos(&mut self) -> &mut Builder {
        self
    }

    /// Writes a module for each input into `$OUT_DIR/protos`, and a `mod.rs` that declares them.
    pub fn generate(&mut self) {
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it")).join("protos");
        fs::create_dir_all(&out).expect("OUT_DIR is writable");
        let options = Customize { gen_mod_rs: Some(true), ..Customize::default() };
        self.0.out_dir(out).customize(options).run().expect("raft-proto's definitions are valid");
    }
}
