//! Limits on what the tags of one service may cost servers and proxies.

use std::cell::{Cell, OnceCell};

use orch_go_syntax::regexp::{self, PatternError};

use crate::pattern::Pattern;

/// Maximum number of routes of a service.
pub(crate) const MAX_ROUTES: usize = 1_000;
/// Maximum nesting of parentheses and `!` in a rule.
pub(crate) const MAX_RULE_DEPTH: usize = 32;
/// Maximum number of middlewares of a route, after its chains are expanded.
pub(crate) const MAX_MIDDLEWARES: usize = 100;
/// Maximum size of the options of middlewares and load balancers, in bytes. Each use counts.
const MAX_OPTION_BYTES: usize = 16 << 20;
/// Maximum size of all patterns of a service together.
const MAX_PATTERN_SIZE: usize = 2 * regexp::MAX_SIZE;

/// The part of the limits that the tags of a service have used so far.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    option_bytes: Cell<usize>,
    pattern_size: Cell<usize>,
    /// The first limit that was exceeded.
    exceeded: OnceCell<String>,
}

impl Budget {
    /// Records that a limit is exceeded, and returns the same text.
    pub(crate) fn exceed(&self, problem: String) -> String {
        self.exceeded.get_or_init(|| problem.clone());
        problem
    }

    pub(crate) fn pattern_size(&self) -> usize {
        self.pattern_size.get()
    }

    pub(crate) fn into_exceeded(self) -> Option<String> {
        self.exceeded.into_inner()
    }

    pub(crate) fn charge_options(&self, bytes: usize) -> Result<(), String> {
        self.option_bytes.update(|used| used.saturating_add(bytes));
        if self.option_bytes.get() > MAX_OPTION_BYTES {
            let limit = MAX_OPTION_BYTES >> 20;
            return Err(self.exceed(format!("all routes together have more than {limit} MiB of options")));
        }
        Ok(())
    }

    /// Reads a regular expression in Go's syntax.
    pub(crate) fn pattern(&self, text: &str) -> Result<Pattern, String> {
        let too_large = || self.exceed(format!("all patterns together have more than {MAX_PATTERN_SIZE} states"));
        // Parsing is the cost of a pattern that is refused.
        if self.pattern_size.get() > MAX_PATTERN_SIZE {
            return Err(too_large());
        }
        let checked = regexp::check(text);
        let size = match &checked {
            Ok(checked) => checked.size.max(text.len()),
            Err(PatternError::Invalid(_)) => text.len(),
            Err(PatternError::TooLong | PatternError::TooLarge) => regexp::MAX_SIZE,
        };
        self.pattern_size.update(|used| used.saturating_add(size));
        let checked = checked.map_err(|error| {
            let problem = format!("the pattern {:?} {error}", beginning(text));
            if matches!(error, PatternError::Invalid(_)) { problem } else { self.exceed(problem) }
        })?;
        if self.pattern_size.get() > MAX_PATTERN_SIZE { Err(too_large()) } else { Ok(Pattern::new(checked)) }
    }
}

/// As much of a text as a message quotes.
pub(crate) fn beginning(text: &str) -> &str {
    &text[..text.floor_char_boundary(80)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit that the tags exceed, if any.
    fn exceeded(tags: impl IntoIterator<Item = String>) -> Option<String> {
        let tags: Vec<_> = tags.into_iter().map(|tag| format!("traefik.http.{tag}")).collect();
        let checked = crate::check("shop", &tags);
        assert_eq!(checked.exceeded.is_none(), checked.warnings.is_empty(), "{:?}", checked.warnings);
        checked.exceeded
    }

    /// Tags for a `size` are accepted at the limit, and refused by name above it.
    fn assert_limit<I: IntoIterator<Item = String>>(limit: usize, name: &str, tags: impl Fn(usize) -> I) {
        assert_eq!(exceeded(tags(limit)), None);
        for size in [limit + 1, limit * 100] {
            let problem = exceeded(tags(size)).unwrap_or_default();
            assert!(problem.contains(name) && problem.len() < 200, "{size}: {problem}");
        }
    }

    #[test]
    fn the_nesting_of_a_rule_is_limited() {
        let name = "nested more than 32 levels";
        let parentheses = |depth| [format!("routers.r.rule={}Host(`a`){}", "(".repeat(depth), ")".repeat(depth))];
        assert_limit(MAX_RULE_DEPTH, name, parentheses);
        assert_limit(MAX_RULE_DEPTH, name, |depth| [format!("routers.r.rule={}Host(`a`)", "!".repeat(depth))]);
    }

    #[test]
    fn the_routes_of_a_service_are_limited() {
        let routers = |count| (0..count).map(|number| format!("routers.r{number}.rule=Host(`h{number}`)"));
        assert_limit(MAX_ROUTES, "more than 1000 routes", routers);
    }

    #[test]
    fn the_middlewares_of_a_route_are_limited() {
        assert_limit(MAX_MIDDLEWARES, "more than 100 middlewares", |count| {
            let used = format!("routers.r.middlewares={}", vec!["m"; count].join(","));
            ["routers.r.rule=Host(`a`)".into(), "middlewares.m.addprefix.prefix=/a".into(), used]
        });
    }

    #[test]
    fn chains_of_chains_count_as_all_that_they_name() {
        let chain = |level: usize| {
            format!("middlewares.c{level}.chain.middlewares={}", vec![format!("c{}", level + 1); 40].join(","))
        };
        let others = ["routers.r.rule=Host(`a`)", "routers.r.middlewares=c0", "middlewares.c5.compress=true"];
        let problem = exceeded((0..5).map(chain).chain(others.map(String::from)));
        assert!(problem.unwrap().contains("more than 100 middlewares"));
    }

    #[test]
    fn a_large_middleware_counts_each_time_it_is_used() {
        let tags = |uses: usize| {
            let large = format!("middlewares.m.addprefix.prefix=/{}", "a".repeat((1 << 20) - 100));
            let routers = (0..uses)
                .flat_map(|n| [format!("routers.r{n}.rule=Host(`h{n}`)"), format!("routers.r{n}.middlewares=m")]);
            routers.chain([large])
        };
        assert_eq!(exceeded(tags(16)), None);
        assert!(exceeded(tags(17)).unwrap().contains("more than 16 MiB of options"));
    }

    #[test]
    fn a_large_load_balancer_counts_for_each_route() {
        let tags = |uses: usize| {
            let large = format!("services.s.loadbalancer.sticky.cookie.name={}", "a".repeat((1 << 20) - 100));
            (0..uses).map(|n| format!("routers.r{n}.rule=Host(`h{n}`)")).chain([large])
        };
        assert_eq!(exceeded(tags(16)), None);
        assert!(exceeded(tags(17)).unwrap().contains("more than 16 MiB of options"));
    }

    #[test]
    fn the_patterns_of_a_service_are_limited_together() {
        let routers = |count| (0..count).map(|number| format!("routers.r{number}.rule=PathRegexp(`.{{1000}}`)"));
        assert_limit(15, "all patterns together", |count: usize| routers(count.min(MAX_ROUTES)));
    }
}
