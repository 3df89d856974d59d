//! Raises the limit on open file descriptors. The default soft limit is often 1,024, which is below the
//! number of connections that a server accepts.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS reports an unlimited hard limit, but may refuse a soft limit above this one; see its setrlimit(2).
const OPEN_MAX: u64 = 10_240;

/// Raises the soft limit as far as the system allows.
pub(crate) fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if !raise(limit, |raised| setrlimit(Resource::Nofile, raised).is_ok()) {
        tracing::warn!(limit = limit.current, "cannot raise the open file limit; raise it with `ulimit -n`");
    }
}

/// Returns `false` if the soft limit stays below both the hard limit and [`OPEN_MAX`].
fn raise(limit: Rlimit, mut set: impl FnMut(Rlimit) -> bool) -> bool {
    [limit.maximum, Some(OPEN_MAX)].into_iter().any(|wanted| {
        let is_reached = limit.current.unwrap_or(u64::MAX) >= wanted.unwrap_or(u64::MAX);
        is_reached || set(Rlimit { current: wanted, ..limit })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_hard_limit_falls_back_without_lowering_the_soft_limit() {
        for (before, maximum, after) in
            [(256, None, OPEN_MAX), (20_000, None, 20_000), (256, Some(4096), 4096)]
        {
            let mut soft = before;
            let set_if_finite = |limit: Rlimit| limit.current.map(|wanted| soft = wanted).is_some();
            assert!(raise(Rlimit { current: Some(before), maximum }, set_if_finite));
            assert_eq!(soft, after);
        }
    }
}
