//! The macros behind the lists of tables (`table_list.rs`) and of commands (`commands/mod.rs`).
//!
//! They declare no modules, because rustfmt would not find the files of those modules.

/// Generates `Command` and its methods, from entries of the form `Variant(Payload) = "name", rules 4, |payload| subject;`.
macro_rules! commands {
    ($($(#[$doc:meta])* $variant:ident($payload:ty) = $name:literal, rules $rules:literal, $subject:expr;)*) => {
        /// A change to the state.
        ///
        /// The proposer chooses the IDs of new records. A command need not recognise its own repetition:
        /// [`apply`](crate::apply()) does that by the ID of the entry.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, orch_thread_safe::ThreadSafe)]
        pub enum Command {
            $($(#[$doc])* $variant($payload),)*
        }

        impl Command {
            /// Name for logs and metrics.
            pub const fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => $name,)*
                }
            }

            /// The oldest rules whose servers can read the command.
            pub const fn first_rules(&self) -> u16 {
                match self {
                    $(Self::$variant(_) => $rules,)*
                }
            }

            pub fn subject(&self) -> Subject<'_> {
                use Subject::{Cluster, Namespace, NodePool, Record, Variable};
                match self {
                    $(Self::$variant(command) => {
                        let subject_of: fn(&$payload) -> Subject<'_> = $subject;
                        subject_of(command)
                    })*
                }
            }

            pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
                match self {
                    $(Self::$variant(command) => command.apply(tx),)*
                }
            }
        }
    };
}

/// Generates `Table`, `DigestTag`, `RecordTag`, and a macro for the functions that visit all tables. An entry is a
/// module with:
///
/// - `tables`: its variants of `Table`, with their numbers in index records;
/// - `digest`: its variants of `DigestTag`, with their numbers in the digest;
/// - `records`: its variants of `RecordTag`, with their numbers in snapshots and the functions that load them;
/// - `save` (optional): the position in a snapshot of the records that its function `save` writes;
/// - `check` (optional): the functions that check its invariants;
/// - `sealed` (optional): the function that lists its encrypted data;
/// - `restore`: whether it holds only `fact`s, which the restore of the cluster's own backup leaves alone, or `intent`, which a
///   function of its name in `commands/restore/intent` writes again. They run in the order of the entries;
/// - `load`: its rows in a new cluster that has loaded a backup: those of the `backup`, the `present(field)` of `State`, or a
///   `merge(function)` of both, by a function in `tables/merges`. Merges run in the order of the entries;
/// - `gc`: its reasons to keep a record from garbage collection, each as the kind of record and a function in
///   `tables/retention`. With `since`, entries of older rules are applied without that reason.
macro_rules! tables {
    ($($module:ident {
        tables: [$($(#[$table_doc:meta])* $table:ident = $code:literal),* $(,)?],
        digest: [$($write:ident = $number:literal),* $(,)?],
        records: [$($(#[$record_doc:meta])* $record:ident = $tag:literal => $load:ident),* $(,)?],
        $(save: $position:literal,)?
        $(check: [$($check:ident),+],)?
        $(sealed: $sealed:ident,)?
        restore: $restore:ident,
        load: $loading:ident $(($loaded:ident))?,
        gc: [$($garbage:ident: $reason:ident $(since $since:literal)?),* $(,)?],
    })*) => {
        /// A table that the API lists.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Table {
            $($($(#[$table_doc])* $table,)*)*
        }

        impl Table {
            pub const ALL: [Self; [$($(stringify!($table),)*)*].len()] = [$($(Self::$table,)*)*];

            /// The number of the table in index records.
            pub(crate) const fn code(self) -> u8 {
                match self {
                    $($(Self::$table => $code,)*)*
                }
            }

            pub(crate) const fn from_code(code: u8) -> Option<Self> {
                match code {
                    $($($code => Some(Self::$table),)*)*
                    _ => None,
                }
            }
        }

        /// Kind of a hashed write. The numbers are part of the digest.
        #[derive(Debug, Clone, Copy)]
        #[repr(u64)]
        pub(crate) enum DigestTag {
            $($($write = $number,)*)*
        }

        /// The kind of a record. `orch operator snapshot inspect` shows the names of the variants.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        pub(crate) enum RecordTag {
            End = 0,
            $($($(#[$record_doc])* $record = $tag,)*)*
        }

        impl RecordTag {
            pub(crate) const fn from_byte(byte: u8) -> Option<Self> {
                match byte {
                    0 => Some(Self::End),
                    $($($tag => Some(Self::$record),)*)*
                    _ => None,
                }
            }
        }

        /// Defines the functions in `tables`, which depends on the modules that use the enums above.
        macro_rules! table_functions {
            () => {
                /// Saves all tables.
                pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
                    type Save = fn(&State, &mut RecordWriter<'_>) -> Result<(), SnapshotError>;
                    let mut saves = [$($(($position, $module::save as Save),)?)*];
                    saves.sort_by_key(|(position, _)| *position);
                    saves.into_iter().try_for_each(|(_, save)| save(state, writer))
                }

                /// Adds the current record of `reader` to the state.
                pub(crate) fn load(
                    loader: &mut SnapshotLoader,
                    tag: RecordTag,
                    reader: &RecordReader<'_>,
                ) -> Result<(), SnapshotError> {
                    let loaded = match tag {
                        RecordTag::End => Ok(()),
                        $($(RecordTag::$record => $module::$load(loader, reader.document()?).into_result(),)*)*
                    };
                    loaded.map_err(|damage| reader.damaged(damage))
                }

                /// Checks the invariants of all tables.
                pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
                    $($($($module::$check(state, breaches);)+)?)*
                }

                /// Applies the `load` rule of each table. The state of `tx` is the backup's.
                pub(crate) fn merge(tx: &mut Tx<'_>, present: &Present) {
                    $(load_rule!(tx, present, $loading $($loaded)?);)*
                }

                /// Whether a reason that `rules` know keeps a record.
                fn is_kept(retention: &retention::Retention<'_>, garbage: Garbage<'_>, rules: u16) -> bool {
                    $($(
                        if let Garbage::$garbage(record) = garbage
                            $(&& rules >= $since)?
                            && retention::$reason(retention, record)
                        {
                            return true;
                        }
                    )*)*
                    false
                }

                /// The encrypted data of all tables.
                fn all_sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
                    std::iter::empty()$($(.chain($module::$sealed(state)))?)*
                }
            };
        }
        pub(crate) use table_functions;

        /// Applies the `restore` rule of each table, where the functions of `commands/restore/intent` are in scope.
        macro_rules! restore_tables {
            ($tx:ident, $backup:ident) => {
                $(restore_rule!($tx, $backup, $restore $module);)*
            };
        }
        pub(crate) use restore_tables;
    };
}

macro_rules! restore_rule {
    ($tx:ident, $backup:ident, fact $module:ident) => {};
    ($tx:ident, $backup:ident, intent $module:ident) => {
        $module($tx, $backup)
    };
}

macro_rules! load_rule {
    ($tx:ident, $present:ident, backup) => {};
    ($tx:ident, $present:ident, present $field:ident) => {
        $tx.state.$field = $present.state.$field.clone()
    };
    ($tx:ident, $present:ident, merge $function:ident) => {
        merges::$function($tx, $present)
    };
}
