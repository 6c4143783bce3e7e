//! The sections of `page.md`.

/// A heading with the lines up to the next one.
pub(super) struct Section {
    pub(super) heading: &'static str,
    pub(super) lines: Vec<&'static str>,
}

/// The description of an attribute.
pub(super) struct Row {
    pub(super) key: &'static str,
    /// The text in brackets.
    pub(super) default: Option<&'static str>,
    pub(super) meaning: &'static str,
}

pub(super) fn parse(page: &'static str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut is_code = false;
    for line in page.lines() {
        is_code ^= line.starts_with("```");
        if line.starts_with('#') && !is_code {
            sections.push(Section { heading: line, lines: Vec::new() });
        } else {
            sections.last_mut().unwrap().lines.push(line);
        }
    }
    sections
}

/// The section of the block at `path`: the one that names the longest end of the path.
pub(super) fn of_block<'s>(sections: &'s [Section], path: &[&str]) -> Option<&'s Section> {
    let matches = sections.iter().filter_map(|section| Some((section.matched_length(path)?, section)));
    matches.max_by_key(|(length, _)| *length).map(|(_, section)| section)
}

impl Section {
    /// The blocks that the heading names.
    pub(super) fn names(&self) -> Vec<&'static str> {
        self.heading.split('`').skip(1).step_by(2).collect()
    }

    pub(super) fn matched_length(&self, path: &[&str]) -> Option<usize> {
        let names = self.names().into_iter().map(|name| name.split('.').collect::<Vec<_>>());
        names.filter(|name| path.ends_with(name)).map(|name| name.len()).max()
    }

    pub(super) fn anchor(&self) -> String {
        let title = self.heading.trim_start_matches(['#', ' ']).replace(['`', '.', ','], "");
        format!("#{}", title.replace(' ', "-"))
    }

    /// The first sentence, without its full stop.
    pub(super) fn summary(&self) -> &'static str {
        let first = self.lines.iter().find(|line| !line.is_empty()).unwrap();
        first.split(". ").next().unwrap().trim_end_matches('.')
    }

    pub(super) fn is_refused(&self) -> bool {
        self.lines.contains(&"%refused")
    }

    pub(super) fn is_implemented(&self) -> bool {
        !self.is_refused() && !self.lines.contains(&"%ignored")
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        let rows = self.lines.iter().filter_map(|line| line.strip_prefix('@')).map(|line| {
            let (key, rest) = line.split_once(' ').unwrap();
            match rest.strip_prefix('[').and_then(|rest| rest.split_once("] ")) {
                Some((default, meaning)) => Row { key, default: Some(default), meaning },
                None => Row { key, default: None, meaning: rest },
            }
        });
        rows.collect()
    }

    pub(super) fn examples(&self) -> Vec<String> {
        let after_openings = self.lines.split(|line| *line == "```hcl").skip(1);
        after_openings.map(|lines| lines.split(|line| *line == "```").next().unwrap().join("\n")).collect()
    }
}
