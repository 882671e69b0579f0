//! Turns the table of calls into functions: one for each call, and one that answers all of them on a server.

macro_rules! calls {
    ($local:ident: $(
        $(#[$attribute:meta])*
        $number:literal $kind:ident $name:ident $([$plan:ident])? ($($argument:ident: $type:ty),*) -> $answer:ty
            = $run:expr;
    )+) => {
        $(
            $(#[$attribute])*
            pub(super) fn $name(
                concord: &Concord,
                $($plan: ReadPlan,)?
                $($argument: $type),*
            ) -> Operation<'_, Result<$answer, Error>> {
                super::spans::traced(stringify!($name), move || by_backend! { concord.answering(),
                    $local => $run,
                    remote => {
                        let call = remote.encode($number, Kind::$kind, &|_out| {
                            $(($plan.consistency, ($plan.min_revision, $plan.max_staleness)).write(_out);)?
                            $($argument.write(_out);)*
                        });
                        Operation::waiting(remote.send(call, Kind::$kind, own_timeout($number) $(.or(Some($plan.timeout)))?))
                    },
                })
            }
        )+

        #[cfg(test)]
        const NUMBERS: &[u64] = &[$($number),+];

        /// Makes the call with these encoded arguments. Returns the call and its answer as text, and the encoded answer.
        #[cfg(test)]
        async fn replay(concord: &Concord, number: u64, input: &mut concord_core::wire::Input<'_>) -> ([String; 2], Bytes) {
            match number {
                $($number => {
                    $(let $plan = tests::plan(input);)?
                    $(let $argument: $type = Wire::read(input).unwrap();)*
                    let call = [
                        format!("{:?} {}", Kind::$kind, stringify!($name)),
                        $(format!("{:?}", ($plan.consistency, $plan.min_revision, $plan.max_staleness)),)?
                        $(format!("{}={:?}", stringify!($argument), $argument)),*
                    ];
                    let answer = &self::$name(concord, $($plan,)? $($argument),*).await.expect(stringify!($name));
                    ([call.join(" "), format!("{answer:?}")], encoded(answer))
                })+
                _ => panic!("call {number} was removed"),
            }
        }

        /// Returns the kind of the call with this number.
        #[cfg(feature = "embedded")]
        pub(super) const fn kind_of(number: u64) -> Option<Kind> {
            match number {
                $($number => Some(Kind::$kind),)+
                _ => None,
            }
        }

        /// Reads the arguments of a call, and returns the operation that encodes its answer.
        #[cfg(feature = "embedded")]
        pub(super) fn read<'a>(
            $local: &'a super::local::Local,
            number: u64,
            input: &mut concord_core::wire::Input<'_>,
        ) -> Result<Operation<'a, Result<Bytes, Error>>, concord_core::wire::DecodeError> {
            match number {
                $($number => {
                    $(let $plan = $local.read_plan_from(input)?;)?
                    $(let $argument: $type = Wire::read(input)?;)*
                    input.end()?;
                    $(if let Err(cut_off) = $local.check_can_read(&$plan) {
                        return Ok(Operation::ready(Err(cut_off)));
                    })?
                    let answer: Operation<'a, Result<$answer, Error>> = $run;
                    Ok(answer.and_then(|answer| Operation::ready(answer.map(|answer| encoded(&answer)))))
                })+
                _ => Err(input.error("unknown call")),
            }
        }
    };
}
pub(super) use calls;
