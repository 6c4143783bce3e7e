//! Keys of the `audit` block.

use super::{BlockLabel, Kind, Section, SectionContents, keys, supported};

pub(super) const SECTIONS: &[Section] = &[
    keys("audit", &[supported("enabled", Kind::Bool, "Record the requests of users to this agent; default `false`")]),
    Section {
        path: "audit.sink",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[
            supported("type", Kind::Text, "Must be `file`"),
            supported("format", Kind::Text, "Must be `json`"),
            supported("path", Kind::Text, "File of the log; default `audit/audit.log` in `data_dir`"),
            supported(
                "delivery_guarantee",
                Kind::Text,
                "`enforced` (default): a request fails if its record cannot be written; `best-effort`: it goes on",
            ),
            supported("rotate_bytes", Kind::Int, "Size in bytes at which a new file begins; default `0`, no limit"),
            supported("rotate_duration", Kind::Duration, "Time after which a new file begins; default `24h`"),
            supported("rotate_max_files", Kind::Int, "Number of old files to keep; default `0`, all"),
            supported("mode", Kind::Text, "Mode of the files; default `\"0600\"`"),
        ]),
    },
    Section {
        path: "audit.filter",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[
            supported("type", Kind::Text, "Must be `HTTPEvent`"),
            supported(
                "endpoints",
                Kind::List,
                "Paths that are not recorded, such as `/v1/agent/health` or `/ui/*`, if `stages` and `operations` match as well",
            ),
            supported("stages", Kind::List, "`OperationReceived`, `OperationComplete`; default both"),
            supported("operations", Kind::List, "Methods such as `GET`; default all"),
        ]),
    },
];
