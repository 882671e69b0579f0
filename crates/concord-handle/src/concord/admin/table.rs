//! Turns the table of administration into code: `Administration` for each request, and the two dispatchers of a server.

macro_rules! operations {
    (
        composed {$(
            $(#[$composed_attribute:meta])*
            $composed:ident -> $composed_answer:ty = $compose:path;
        )+}
        numbered {$(
            $(#[$numbered_attribute:meta])*
            $number:literal $numbered_kind:ident $numbered:ident { $($field:ident),* } -> $numbered_answer:ty = $report:path;
        )+}
        named {$(
            $name:literal $named_kind:ident $named:ident -> $named_answer:ty = $perform:path;
        )+}
    ) => {
        $(
            $(#[$composed_attribute])*
            impl Administration for $composed {
                type Answer = $composed_answer;

                fn run(self, db: &Concord, plan: ReadPlan) -> BoxFuture<'_, Reported<Self::Answer>> {
                    Box::pin($compose(db, self, plan))
                }
            }
        )+

        $(
            $(#[$numbered_attribute])*
            impl Administration for $numbered {
                type Answer = $numbered_answer;

                fn run(self, db: &Concord, plan: ReadPlan) -> BoxFuture<'_, Reported<Self::Answer>> {
                    let request: BoxFuture<'_, Reported<Self::Answer>> = Box::pin(async move {
                        by_backend! { db.answering(),
                            local => $report(local, self, plan).await,
                            remote => {
                                let mut call = call_of(REPORT, plan);
                                call.push($number);
                                $(self.$field.write(&mut call);)*
                                send(remote, call, Kind::$numbered_kind, plan).await
                            },
                        }
                    });
                    Box::pin(async move { spans::within(&spans::name_of_type(stringify!($numbered)), request).await })
                }
            }
        )+

        $(
            impl Administration for $named {
                type Answer = $named_answer;

                fn run(self, db: &Concord, plan: ReadPlan) -> BoxFuture<'_, Reported<Self::Answer>> {
                    let request: BoxFuture<'_, Reported<Self::Answer>> = Box::pin(async move {
                        by_backend! { db.answering(),
                            local => $perform(local, self, plan).await,
                            remote => {
                                let call = named_call($name, &self, plan)?;
                                send(remote, call, Kind::$named_kind, plan).await
                            },
                        }
                    });
                    Box::pin(async move { spans::within($name, request).await })
                }
            }
        )+

        /// Reads the fields of a numbered request, and returns the work that encodes its answer.
        #[cfg(feature = "embedded")]
        pub(super) fn read_numbered<'a>(
            node: &'a concord_node::LocalNode,
            number: u64,
            input: &mut concord_core::wire::Input<'_>,
            plan: ReadPlan,
        ) -> Result<BoxFuture<'a, Result<Bytes, Error>>, concord_core::wire::DecodeError> {
            match number {
                $($number => {
                    let request = $numbered { $($field: Wire::read(input)?),* };
                    input.end()?;
                    Ok(Box::pin(async move { report::encoded(&$report(node, request, plan).await?) }))
                })+
                _ => Err(input.error("unknown variant")),
            }
        }

        /// Does the same for a named request.
        #[cfg(feature = "embedded")]
        pub(super) fn read_named<'a>(
            node: &'a concord_node::LocalNode,
            name: &str,
            json: &str,
            plan: ReadPlan,
        ) -> Result<BoxFuture<'a, Result<Bytes, Error>>, Error> {
            match name {
                $($name => {
                    let request: $named = report::request_of(json)?;
                    Ok(Box::pin(async move { report::encoded(&$perform(node, request, plan).await?) }))
                })+
                _ => Err(report::unknown(name)),
            }
        }
    };
}
pub(super) use operations;
