//! What expressions mean: from text to the result on a record.

#[cfg(test)]
mod meaning;
#[cfg(test)]
mod oracle;
