//! Feeds generated input to a parser, from a fixed seed.
//!
//! The input begins with valid samples. They are changed byte by byte, cut, repeated, and mixed with each other and with
//! words of the format. Accepted input becomes a sample too, so the changes add up. The parser must accept or reject each
//! input: without a panic, and within limits of time and memory. Time is that of the processor, so other work on the
//! machine does not matter.
//!
//! A test run tries each parser for a moment. `cargo xtask fuzz --minutes 1` tries each for a minute of processor time,
//! in a process of its own. The memory of this process is then limited too.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use crate::os::{peak_kib, process_time, thread_time};
use crate::random::Random;

/// How long each parser is tried in a test run.
const IN_TEST: Duration = Duration::from_millis(400);
/// The memory that a process may have if it tries only one parser, and after how many inputs this is checked.
const PROCESS_KIB_MAX: u64 = 1 << 20;
const INPUTS_BETWEEN_LOOKS: u64 = 256;
/// The least number of inputs, however slow the machine is.
const INPUTS_MIN: u64 = 20;
/// How long one input may take. Builds for tests are slow.
const CPU_MAX: Duration = Duration::from_secs(2);
const INPUT_BYTES_MAX: usize = 64 << 10;
/// The number of accepted inputs that are samples too, and how much longer than the others they can be.
const ACCEPTED_MAX: usize = 500;
const ACCEPTED_LONGER: usize = 1 << 10;
const CHANGES_MAX: u64 = 5;
/// Numbers at which parsers often fail.
const NUMBERS: [u64; 10] = [
    0,
    1,
    0x7f,
    0xff,
    0x7fff,
    0xffff,
    0x7fff_ffff,
    0xffff_ffff,
    i64::MAX as u64,
    u64::MAX,
];

/// Runs a function, and returns the largest number of bytes that it had allocated at the same time.
pub type Measure = fn(&mut dyn FnMut()) -> u64;

/// A parser under test.
#[derive(Clone, Debug)]
pub struct Fuzz {
    name: &'static str,
    samples: Vec<Vec<u8>>,
    /// Generated input that the parser has accepted.
    accepted: Vec<Vec<u8>>,
    words: Vec<Vec<u8>>,
    memory: Option<(u64, Measure)>,
}

impl Fuzz {
    /// Creates a test with valid samples.
    pub fn new(name: &'static str, samples: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        Self {
            name,
            samples: samples.into_iter().map(Into::into).collect(),
            accepted: Vec::new(),
            words: Vec::new(),
            memory: None,
        }
    }

    /// Adds words of the format, which are inserted into the input.
    #[must_use]
    pub fn words<'a>(mut self, words: impl IntoIterator<Item = &'a str>) -> Self {
        let words = words.into_iter().map(|word| word.as_bytes().to_vec());
        self.words.extend(words);
        self
    }

    /// Limits the memory that the parser may use for one input.
    #[must_use]
    pub fn memory(mut self, bytes_max: u64, measure: Measure) -> Self {
        self.memory = Some((bytes_max, measure));
        self
    }

    /// Tries generated input. `parse` returns whether it has accepted the input.
    ///
    /// # Panics
    ///
    /// If the parser panics or exceeds a limit. The message contains the input.
    #[expect(clippy::print_stdout, reason = "a test run reports what it did")]
    pub fn run(mut self, mut parse: impl FnMut(&[u8]) -> bool) {
        let budget = Budget::new(setting("CONCORD_FUZZ_SECONDS"));
        let mut random = Random::new(setting("CONCORD_FUZZ_SEED").unwrap_or(1));
        for sample in &self.samples {
            assert!(
                parse(sample),
                "{}: a sample is not valid: {}",
                self.name,
                sample.escape_ascii()
            );
        }
        let longest = self.samples.iter().map(Vec::len).max().unwrap_or(0) + ACCEPTED_LONGER;
        let (mut tried, mut accepted) = (0_u64, 0_u64);
        while tried < INPUTS_MIN || budget.allows(tried) {
            let input = self.input(&mut random);
            let is_accepted = self.try_one(&input, &mut parse);
            tried += 1;
            if is_accepted {
                accepted += 1;
                if input.len() > longest {
                    continue;
                }
                if self.accepted.len() < ACCEPTED_MAX {
                    self.accepted.push(input);
                } else {
                    let replaced = random.index(ACCEPTED_MAX);
                    self.accepted[replaced] = input;
                }
            }
        }
        let (name, seconds) = (self.name, budget.used().as_secs());
        println!("fuzzed {name} for {seconds} s: {tried} inputs, {accepted} accepted");
    }

    fn try_one(&self, input: &[u8], parse: &mut impl FnMut(&[u8]) -> bool) -> bool {
        let started = thread_time();
        let mut outcome = None;
        let mut attempt = || outcome = Some(catch_unwind(AssertUnwindSafe(|| parse(input))));
        let used = match self.memory {
            Some((_, measure)) => measure(&mut attempt),
            None => {
                attempt();
                0
            }
        };
        let took = thread_time().saturating_sub(started);
        let bytes_max = self.memory.map_or(u64::MAX, |(bytes_max, _)| bytes_max);
        let fault = match outcome {
            Some(Ok(is_accepted)) if took <= CPU_MAX && used <= bytes_max => return is_accepted,
            Some(Ok(_)) if used > bytes_max => format!("{used} bytes of memory"),
            Some(Ok(_)) => format!("{took:?} of processor time"),
            Some(Err(_)) | None => "a panic".to_owned(),
        };
        panic!(
            "{}: {fault} for the input b\"{}\"",
            self.name,
            input.escape_ascii()
        );
    }

    fn input(&self, random: &mut Random) -> Vec<u8> {
        let mut input = match random.within(0..50) {
            0 => (0..random.within(0..200)).map(|_| byte(random)).collect(),
            _ => self.sample(random).to_vec(),
        };
        for _ in 0..=random.within(0..CHANGES_MAX) {
            self.change(&mut input, random);
        }
        input.truncate(INPUT_BYTES_MAX);
        input
    }

    fn sample(&self, random: &mut Random) -> &[u8] {
        if self.accepted.is_empty() || random.chance(40) {
            random.pick::<Vec<u8>>(&self.samples)
        } else {
            random.pick::<Vec<u8>>(&self.accepted)
        }
    }

    fn change(&self, input: &mut Vec<u8>, random: &mut Random) {
        let at = random.index(input.len() + 1);
        // Mostly short ranges.
        let longest = (input.len() - at).min(1 << random.within(0..12));
        let end = at + random.index(longest + 1);
        match random.within(0..9) {
            0 => {
                if let Some(byte) = input.get_mut(at) {
                    *byte ^= 1 << random.within(0..8);
                }
            }
            1 => {
                if let Some(changed) = input.get_mut(at) {
                    *changed = byte(random);
                }
            }
            2 => input.insert(at, byte(random)),
            3 => drop(input.drain(at..end)),
            4 => input.truncate(at),
            5 => {
                let copy = input[at..end].to_vec();
                let times = 1 << random.within(0..8);
                let copies = copy.repeat(times.min(1 + INPUT_BYTES_MAX / (copy.len() + 1)));
                input.splice(at..at, copies);
            }
            6 => {
                let other = self.sample(random);
                let from = random.index(other.len() + 1);
                let upto = from + random.index(other.len() - from + 1);
                input.splice(at..end, other[from..upto].iter().copied());
            }
            7 if !self.words.is_empty() => {
                input.splice(at..end, random.pick(&self.words).iter().copied());
            }
            _ => {
                let number = *random.pick(&NUMBERS);
                let width = 1 << random.within(0..4);
                let (little, big) = (number.to_le_bytes(), number.to_be_bytes());
                let bytes = if random.chance(50) {
                    &little[..width]
                } else {
                    &big[8 - width..]
                };
                for (to, from) in input.iter_mut().skip(at).zip(bytes) {
                    *to = *from;
                }
            }
        }
    }
}

/// How long a parser is tried.
enum Budget {
    /// A moment from this time on.
    Moment(Instant),
    /// This processor time of the whole process, because a parser may run in another thread.
    Process(Duration),
}

impl Budget {
    fn new(seconds: Option<u64>) -> Self {
        match seconds {
            Some(seconds) => Self::Process(Duration::from_secs(seconds)),
            None => Self::Moment(Instant::now()),
        }
    }

    fn used(&self) -> Duration {
        match self {
            Self::Moment(start) => start.elapsed(),
            Self::Process(_) => process_time(),
        }
    }

    /// Returns whether another input is tried after this number of them.
    fn allows(&self, tried: u64) -> bool {
        let Self::Process(time) = self else {
            return self.used() < IN_TEST;
        };
        if !tried.is_multiple_of(INPUTS_BETWEEN_LOOKS) {
            return true;
        }
        let kib = peak_kib().unwrap_or(0);
        assert!(
            kib <= PROCESS_KIB_MAX,
            "the process had {kib} KiB within {tried} inputs"
        );
        self.used() < *time
    }
}

fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name}: `{text}` is not a number")),
    )
}

fn byte(random: &mut Random) -> u8 {
    random.bits().to_le_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A parser that fails for one unlikely input, which needs several changes of the sample.
    #[test]
    fn a_rare_panic_is_found_with_its_input() {
        let found = catch_unwind(|| {
            Fuzz::new("planted", ["a=1"]).words(["b=", ";"]).run(|input| {
                let text = String::from_utf8_lossy(input).into_owned();
                assert!(!text.starts_with("a=1;b="), "planted");
                text.split(';').all(|part| part.starts_with("a="))
            });
        });
        let message = found.unwrap_err().downcast::<String>().unwrap();
        assert!(
            message.contains("a panic") && message.contains("a=1;b="),
            "{message}"
        );
    }

    #[test]
    fn a_parser_that_uses_too_much_memory_is_found() {
        let measure: Measure = |attempt| {
            attempt();
            2_000
        };
        let found = catch_unwind(|| Fuzz::new("planted", ["a"]).memory(1_000, measure).run(|_| true));
        let message = found.unwrap_err().downcast::<String>().unwrap();
        assert!(message.contains("2000 bytes of memory"), "{message}");
    }
}
