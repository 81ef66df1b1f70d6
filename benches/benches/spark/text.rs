//! Generates the input for the word count.

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};
use std::path::Path;

use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

const N_WORDS: usize = 50_000;
const LINE: usize = 80;

/// Writes lines of random words with a skewed frequency distribution, as in natural language. Returns the
/// expected output of the word count.
pub(crate) fn write(path: &Path, n_bytes: usize) -> std::io::Result<String> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let words: Vec<String> = (0..N_WORDS)
        .map(|_| {
            let length = rng.random_range(2..12);
            (0..length).map(|_| char::from(rng.random_range(b'a'..=b'z'))).collect()
        })
        .collect();
    let mut is_used = vec![false; N_WORDS];
    let mut file = BufWriter::new(std::fs::File::create(path)?);
    let (mut written, mut column, mut count) = (0, 0, 0);
    while written < n_bytes {
        let index = (N_WORDS as f64).powf(rng.random::<f64>()) as usize % N_WORDS;
        let word = &words[index];
        is_used[index] = true;
        count += 1;
        column += word.len() + 1;
        let end = if column > LINE { "\n" } else { " " };
        column = if column > LINE { 0 } else { column };
        write!(file, "{word}{end}")?;
        written += word.len() + 1;
    }
    file.flush()?;
    // The vocabulary may contain a short word twice.
    let distinct: BTreeSet<&String> = words.iter().zip(is_used).filter(|it| it.1).map(|it| it.0).collect();
    Ok(format!("words = {count}, distinct = {} ", distinct.len()))
}
