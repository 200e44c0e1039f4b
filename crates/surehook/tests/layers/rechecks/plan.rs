//! Reads a plan as `debug_print_plan` prints it, and finds the scans that a recheck can damage.

use std::collections::BTreeSet;

/// The values of a MODIFYTABLE node's `operation` that recheck rows: UPDATE, DELETE and MERGE.
const RECHECKING_OPERATIONS: [&str; 3] = ["2", "4", "5"];

/// What a recheck can do to a scan that prunes partitions for each outer row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hazard {
    /// The scan is in a subquery, a WITH query or the rechecked part, and is also pruned at the start. Its partitions
    /// are renumbered a second time, and it misses rows.
    PrunedTwice,
    /// The scan is in the rechecked part. It prunes with the values of the row's old version.
    OuterValues,
    /// The scan is in a subquery or WITH query of a statement with a locking read. It uses freed memory if it runs after
    /// that read has ended. The plan does not show whether it does.
    FreedMemory,
}

/// The root, a PLANNEDSTMT node.
pub(super) struct Plan(Tree);

enum Tree {
    /// A field's name or value. `<>` is an empty list or a missing node.
    Word(String),
    /// `(ITEM ...)`, or the node `{KIND :field VALUE ...}`.
    Group(Vec<Tree>),
}

impl Plan {
    pub(super) fn parse(text: &str) -> Self {
        let mut open = vec![Vec::new()];
        let mut word = String::new();
        let mut characters = text.chars();

        while let Some(character) = characters.next() {
            if character == '\\' {
                word.extend(characters.next());
            } else if !character.is_whitespace() && !"(){}".contains(character) {
                word.push(character);
            } else if !word.is_empty() {
                open.last_mut().unwrap().push(Tree::Word(std::mem::take(&mut word)));
            }

            if "({".contains(character) {
                open.push(Vec::new());
            } else if ")}".contains(character) {
                let group = Tree::Group(open.pop().unwrap());
                open.last_mut().unwrap().push(group);
            }
        }
        let root = open.pop().unwrap().pop().unwrap();
        assert!(open.is_empty() && root.is("PLANNEDSTMT"), "{text}");
        Self(root)
    }

    pub(super) fn has_recheck(&self) -> bool {
        self.0.descendants().into_iter().any(Tree::rechecks)
    }

    /// The worst hazard of each scan.
    pub(super) fn hazards(&self) -> BTreeSet<Hazard> {
        let nodes = self.0.descendants();
        let has_locking_read = nodes.iter().any(|node| node.is("LOCKROWS"));
        let mut hazards = BTreeSet::new();
        if !self.has_recheck() {
            return hazards;
        }

        let mut rechecked = Vec::new();
        for node in nodes.iter().filter(|node| node.rechecks()) {
            self.add_evaluated(node.field("lefttree").unwrap(), &mut rechecked);
        }
        let in_subqueries = self.0.field("subplans").unwrap().descendants();

        for node in nodes {
            let is_among = |others: &[&Tree]| others.iter().any(|other| std::ptr::eq(*other, node));
            if !self.prunes(node, "exec_pruning_steps") {
                continue;
            }
            if self.prunes(node, "initial_pruning_steps") && (is_among(&rechecked) || is_among(&in_subqueries)) {
                hazards.insert(Hazard::PrunedTwice);
            } else if is_among(&rechecked) {
                hazards.insert(Hazard::OuterValues);
            } else if is_among(&in_subqueries) && has_locking_read {
                hazards.insert(Hazard::FreedMemory);
            }
        }
        hazards
    }

    /// Adds the nodes that a recheck of `tree` runs again. Those include its correlated subqueries, but not the
    /// subqueries in `initPlan`, whose results are kept.
    fn add_evaluated<'a>(&'a self, tree: &'a Tree, found: &mut Vec<&'a Tree>) {
        found.push(tree);
        if tree.is("SUBPLAN") {
            let number: usize = tree.field("plan_id").unwrap().word().parse().unwrap();
            self.add_evaluated(&self.0.field("subplans").unwrap().items()[number - 1], found);
        }
        let kept = tree.field("initPlan");
        for item in tree.items().iter().filter(|item| kept.is_none_or(|kept| !std::ptr::eq(kept, *item))) {
            self.add_evaluated(item, found);
        }
    }

    /// Whether the node scans partitions, and has pruning steps of this kind.
    fn prunes(&self, node: &Tree, steps: &str) -> bool {
        if !node.is("APPEND") && !node.is("MERGEAPPEND") {
            return false;
        }
        // PostgreSQL 18 lists the steps in the root. The index -1 means that there are none.
        let pruning = match node.field("part_prune_index") {
            Some(index) => {
                let Ok(index) = index.word().parse::<usize>() else { return false };
                &self.0.field("partPruneInfos").unwrap().items()[index]
            }
            None => node.field("part_prune_info").unwrap(),
        };
        pruning.descendants().iter().filter_map(|table| table.field(steps)).any(|list| !list.items().is_empty())
    }
}

impl Tree {
    fn rechecks(&self) -> bool {
        self.is("LOCKROWS")
            || (self.is("MODIFYTABLE") && RECHECKING_OPERATIONS.contains(&self.field("operation").unwrap().word()))
    }

    fn is(&self, kind: &str) -> bool {
        self.items().first().is_some_and(|first| first.word() == kind)
    }

    /// From PostgreSQL 16, an inherited field has a prefix, as in `:plan.lefttree`.
    fn field(&self, name: &str) -> Option<&Self> {
        let is_name = |item: &Self| item.word().strip_suffix(name).is_some_and(|start| start.ends_with([':', '.']));
        self.items().iter().skip_while(|item| !is_name(item)).nth(1)
    }

    /// This group and all groups inside it.
    fn descendants(&self) -> Vec<&Self> {
        let mut found = vec![self];
        let mut next = 0;
        while let Some(tree) = found.get(next).copied() {
            found.extend(tree.items().iter().filter(|item| matches!(item, Self::Group(_))));
            next += 1;
        }
        found
    }

    fn items(&self) -> &[Self] {
        match self {
            Self::Group(items) => items,
            Self::Word(_) => &[],
        }
    }

    fn word(&self) -> &str {
        match self {
            Self::Word(word) => word,
            Self::Group(_) => "",
        }
    }
}
