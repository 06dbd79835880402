//! The two async runtimes of a server: one for sessions, and one for what other nodes rely on.
//!
//! No worker of either waits for a table file. A read that would block first hands the worker's other tasks to
//! a thread of the runtime's pool (ADR 65). When the pool is used up, those tasks wait for the next free thread.

use std::io;

use isochrone_pgwire as pgwire;
use tokio::runtime::{Builder, Handle, Runtime};

/// Threads of the sessions' runtime beyond those that may compute for long: they serve everybody else.
const SPARE_THREADS: usize = 2;
/// Threads of a runtime's pool for reads that wait for the disk.
const DISK_THREADS_MAX: usize = 512;

fn builder(name: &str) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_name(name).thread_stack_size(isochrone_syntax::stack::STACK_BYTES_MIN);
    builder.on_thread_start(|| isochrone_storage::set_disk_wait(|read| tokio::task::block_in_place(read)));
    builder
}

/// The runtime on which [`crate::run`] is to be called. It carries leases, consensus and health checks.
pub fn main_runtime(workers: usize) -> io::Result<Runtime> {
    builder("gateway").worker_threads(workers).max_blocking_threads(DISK_THREADS_MAX).build()
}

/// A runtime for sessions and their requests at other nodes: whatever they compute, the main one goes on.
pub(crate) struct SessionThreads(Option<Runtime>);

impl SessionThreads {
    pub(crate) fn start(processors: usize) -> io::Result<SessionThreads> {
        let runtime = builder("session")
            .worker_threads(processors + SPARE_THREADS)
            // Each session may be in a function call that goes on for long, on a thread that was replaced.
            .max_blocking_threads(pgwire::Config::default().connections_max + DISK_THREADS_MAX)
            .build()?;
        Ok(SessionThreads(Some(runtime)))
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.0.as_ref().expect("it is taken by drop only").handle()
    }
}

impl Drop for SessionThreads {
    fn drop(&mut self) {
        // Waiting for it is not possible here: the caller is a task itself.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
