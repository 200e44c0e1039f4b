//! Combines the problems of one kind about one subject, so that each is paged for on its own.

use surehook_core::model::alerts::problem::{Member, Problem};

/// One problem with the members of all `parts`, which have the same kind and subject. Each member keeps the cause and
/// the text of its part. `None` if there is no part.
pub(super) fn combine(parts: impl IntoIterator<Item = Problem>) -> Option<Problem> {
    let mut parts = Vec::from_iter(parts);
    if parts.len() < 2 {
        return parts.pop();
    }
    parts.sort_by_key(|part| part.is_tentative);
    let details = Vec::from_iter(parts.iter().map(|part| part.details.as_str())).join("; ");
    let members = Vec::from_iter(parts.iter().flat_map(members_of));
    let first = parts.swap_remove(0);
    let combined = Problem::new(first.kind, first.subject, first.name, details).with_members(members);
    Some(Problem { is_tentative: first.is_tentative, ..combined })
}

fn members_of(part: &Problem) -> Vec<Member> {
    let mut members = part.completed_members();
    for member in &mut members {
        member.details.get_or_insert_with(|| part.details.clone());
    }
    members
}

/// Makes a problem about one aspect of its subject, such as its token, distinct from those about the subject itself.
pub(super) fn about(problem: Problem, aspect: &str) -> Problem {
    let member = Member::new(format!("{}/{aspect}", problem.subject), &problem.name);
    problem.with_members([member])
}

#[cfg(test)]
mod tests {
    use surehook_core::model::alerts::problem::{Cause, Kind};

    use super::*;

    #[test]
    fn a_tentative_part_stays_tentative_beside_a_certain_one() {
        let part = |details, cause| Problem::new(Kind::ForgeRejected, "id", "acme", details).with_cause(cause);
        let rejected = Problem { is_tentative: true, ..part("rejected", Cause::CredentialsRejected) };
        let combined = combine([rejected, about(part("expires", Cause::CredentialsExpiring), "token")]).unwrap();
        assert_eq!((combined.details.as_str(), combined.is_tentative), ("expires; rejected", false));
        let members = combined.members.iter().map(|member| (member.id.as_str(), member.cause, member.is_tentative));
        assert_eq!(
            Vec::from_iter(members),
            [("id/token", Cause::CredentialsExpiring, false), ("id", Cause::CredentialsRejected, true)]
        );
    }
}
