//! Snowball's stemmers. Each language comes from a library that agrees with PostgreSQL 15 on it (ADR 52).

use std::borrow::Cow;

use tantivy_stemmers::{StemmerTokenizer, algorithms};
use tantivy_tokenizer_api::{Token, TokenFilter, TokenStream, Tokenizer};

/// An algorithm of one of the libraries.
#[derive(Clone, Copy)]
pub(super) enum Stemmer {
    RustStemmers(rust_stemmers::Algorithm),
    Tantivy(algorithms::Algorithm),
    Frostem(frostem::Algorithm),
}

impl Stemmer {
    pub fn of_language(language: &str) -> Option<Stemmer> {
        use Stemmer::*;
        use rust_stemmers::Algorithm;
        Some(match language {
            "arabic" => Frostem(frostem::Algorithm::Arabic),
            "armenian" => Tantivy(algorithms::armenian_mkrtchyan),
            "basque" => Tantivy(algorithms::basque),
            "catalan" => Tantivy(algorithms::catalan),
            "danish" => Tantivy(algorithms::danish),
            "dutch" => RustStemmers(Algorithm::Dutch),
            "english" => RustStemmers(Algorithm::English),
            "finnish" => Tantivy(algorithms::finnish),
            "french" => Tantivy(algorithms::french),
            "german" => RustStemmers(Algorithm::German),
            "greek" => Tantivy(algorithms::greek),
            "hindi" => Tantivy(algorithms::hindi_lightweight),
            "hungarian" => RustStemmers(Algorithm::Hungarian),
            "indonesian" => Tantivy(algorithms::indonesian_tala),
            "irish" => Tantivy(algorithms::irish_gaelic),
            "italian" => RustStemmers(Algorithm::Italian),
            "lithuanian" => Tantivy(algorithms::lithuanian_jocas),
            "nepali" => Tantivy(algorithms::nepali),
            "norwegian" => RustStemmers(Algorithm::Norwegian),
            "porter" => Tantivy(algorithms::english_porter),
            "portuguese" => RustStemmers(Algorithm::Portuguese),
            "romanian" => RustStemmers(Algorithm::Romanian),
            "russian" => Tantivy(algorithms::russian),
            "serbian" => Frostem(frostem::Algorithm::Serbian),
            "spanish" => RustStemmers(Algorithm::Spanish),
            "swedish" => RustStemmers(Algorithm::Swedish),
            "tamil" => RustStemmers(Algorithm::Tamil),
            "turkish" => RustStemmers(Algorithm::Turkish),
            "yiddish" => Tantivy(algorithms::yiddish_urieli),
            _ => return None,
        })
    }

    /// The word is in lower case.
    pub fn stem(self, word: &str) -> Cow<'_, str> {
        match self {
            Stemmer::RustStemmers(algorithm) => rust_stemmers::Stemmer::create(algorithm).stem(word),
            Stemmer::Frostem(algorithm) => frostem::Stemmer::new(algorithm).stem(word),
            Stemmer::Tantivy(algorithm) => {
                let mut filter = StemmerTokenizer::new(algorithm).transform(WholeText);
                let mut stream = filter.token_stream(word);
                stream.advance();
                std::mem::take(&mut stream.token_mut().text).into()
            }
        }
    }
}

/// `tantivy-stemmers` only offers a filter of token streams. This makes a stream of one word.
#[derive(Clone)]
struct WholeText;

struct OneToken {
    token: Token,
    is_ahead: bool,
}

impl Tokenizer for WholeText {
    type TokenStream<'a> = OneToken;

    fn token_stream<'a>(&'a mut self, text: &'a str) -> OneToken {
        OneToken { token: Token { text: text.to_owned(), ..Token::default() }, is_ahead: true }
    }
}

impl TokenStream for OneToken {
    fn advance(&mut self) -> bool {
        std::mem::take(&mut self.is_ahead)
    }

    fn token(&self) -> &Token {
        &self.token
    }

    fn token_mut(&mut self) -> &mut Token {
        &mut self.token
    }
}
