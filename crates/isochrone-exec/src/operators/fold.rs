//! The state of a user's aggregate in one group or frame. Its functions may need the session, so each step
//! can wait.

use isochrone_plan::bind::routine::called;
use isochrone_plan::expr::Kind;
use isochrone_plan::fold::{Fold, Step};
use isochrone_plan::scalar::eval::{RowRef, eval};
use isochrone_types::{Datum, Error, SqlState};

use crate::Exec;
use crate::operators::rowwise::eval_all;

/// See the module.
#[derive(Clone, Default)]
pub(crate) struct Folding {
    /// Means nothing until there are rows.
    state: Datum,
    /// How many rows are in it.
    rows: usize,
    /// See [`Fold::collects`].
    collected: Vec<Datum>,
    /// The most that it has held.
    peak_bytes: usize,
}

/// `values` are the state and the arguments.
async fn run(step: &Step, values: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    x.pause(1).await?;
    let row = RowRef::Slice(values);
    match (called(&step.expr), &step.expr.kind) {
        _ if step.is_strict && values.iter().any(Datum::is_null) => Ok(Datum::Null),
        (Some(call), Kind::Call(_, args)) if !call.detached => {
            let (args, outer) = (eval_all(args, row, x)?, x.before_call()?);
            let value = x.txn.session()?.invoke(call, args, Vec::new()).await;
            x.after_call(outer).and(value)
        }
        _ => eval(&step.expr, row, &x.cx()),
    }
}

fn skips(fold: &Fold, args: &[Datum]) -> bool {
    fold.transition.is_strict && args.iter().any(Datum::is_null)
}

impl Folding {
    fn value(&self, fold: &Fold) -> Datum {
        match fold.collects {
            _ if self.rows == 0 => fold.initial.clone(),
            Some(element) => Datum::array(element, self.collected.clone()),
            None => self.state.clone(),
        }
    }

    /// Forgets its rows.
    pub fn clear(&mut self) {
        *self = Folding::default();
    }

    /// The bytes to charge for it.
    pub fn bytes(&self) -> usize {
        self.peak_bytes
    }

    /// Takes in a row.
    pub async fn add(&mut self, fold: &Fold, mut args: Vec<Datum>, x: &mut Exec<'_>) -> Result<(), Error> {
        if skips(fold, &args) {
            return Ok(());
        } else if fold.collects.is_some() {
            // The list is half empty after it has grown, and is copied once.
            self.peak_bytes += args[0].memory_bytes() + 2 * size_of::<Datum>();
            self.collected.push(args.swap_remove(0));
        } else {
            args.insert(0, self.value(fold));
            self.state = match fold.first.as_ref().filter(|_| self.rows == 0) {
                Some(first) => eval(first, RowRef::Slice(&args), &x.cx())?,
                None => run(&fold.transition, &args, x).await?,
            };
            self.peak_bytes = self.peak_bytes.max(self.state.memory_bytes());
            if fold.inverse.is_some() && self.state.is_null() {
                let message = "moving-aggregate transition function must not return null";
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            }
        }
        self.rows += 1;
        Ok(())
    }

    /// Takes its oldest row out again. After false, the state must be cleared.
    pub async fn remove(
        &mut self,
        fold: &Fold,
        mut args: Vec<Datum>,
        x: &mut Exec<'_>,
    ) -> Result<bool, Error> {
        if skips(fold, &args) {
            return Ok(true);
        }
        let Some(inverse) = &fold.inverse else { return Ok(false) };
        self.rows = self.rows.saturating_sub(1);
        if self.rows > 0 {
            args.insert(0, self.value(fold));
            self.state = run(inverse, &args, x).await?;
        }
        Ok(!self.state.is_null())
    }

    /// The aggregate of its rows, each of which had so many arguments.
    pub async fn result(&self, fold: &Fold, arguments: usize, x: &mut Exec<'_>) -> Result<Datum, Error> {
        let Some(finish) = &fold.finish else { return Ok(self.value(fold)) };
        let mut values = vec![self.value(fold)];
        values.resize(if finish.is_strict { 1 } else { 1 + arguments }, Datum::Null);
        run(finish, &values, x).await
    }
}
