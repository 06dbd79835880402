//! Background tasks that share their machine code.
//!
//! Tokio compiles about 20 kB for each type of future that is spawned. A boxed future has one type, and costs
//! one more allocation. So only tasks that a statement or a commit starts are spawned as they are.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Erases the type of a task, for a `JoinSet` or another runtime.
pub fn boxed(task: impl Future<Output = ()> + Send + 'static) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(task)
}

/// Starts a task on the current runtime.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

#[inline(never)]
fn spawn_boxed(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
    tokio::spawn(task)
}
