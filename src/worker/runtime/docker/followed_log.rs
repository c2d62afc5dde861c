//! The end of a followed log. Docker 20.10 ends the stream when the container's output closes, without reading what was
//! written last: a last line without a line feed is mostly lost. So the end of the log is read once more, and the
//! timestamps of its messages tell which of them are new. Pure.

use crate::{Output, OutputStream, Source};
use futures::StreamExt;
use futures::future::ready;
use futures::stream::BoxStream;
use jiff::Timestamp;

/// The place of a message in one output: its time, and its number among those of that time. The parts of a long line have
/// one time.
type Position = (Timestamp, usize);

/// The positions reached in standard output and standard error.
struct Positions([Position; 2]);

impl Positions {
    fn of(&mut self, source: Source) -> &mut Position {
        &mut self.0[usize::from(source == Source::Stderr)]
    }

    /// The position of the next message.
    fn advance(&mut self, source: Source, time: Timestamp) -> Position {
        let last = self.of(source);
        *last = (time, if last.0 == time { last.1 + 1 } else { 1 });
        *last
    }
}

/// All of `followed`, then those messages of `rereads` that are new and not older than `floor`. In all, each piece
/// is one message that begins with its timestamp; these stay if `timestamps`.
pub(super) fn complete(
    followed: OutputStream,
    rereads: BoxStream<'static, OutputStream>,
    floor: Timestamp,
    timestamps: bool,
) -> OutputStream {
    let from = |time| Positions([(time, 0); 2]);
    let (mut delivered, mut reached) = (from(floor), (0, from(Timestamp::MIN)));
    // A container that was removed meanwhile has no log left; that is no error of the one that was followed.
    let rereads = rereads.map(|log| log.take_while(|item| ready(item.is_ok())).boxed());
    let reads = futures::stream::once(ready(followed)).chain(rereads).enumerate();
    let kept = reads.flat_map(|(read, log)| log.map(move |item| (read, item))).filter_map(move |(read, item)| {
        let again = read > 0;
        if reached.0 != read {
            reached = (read, from(Timestamp::MIN));
        }
        let Ok(Output { source, bytes }) = &item else { return ready(Some(item)) };
        let Some((time, text)) = timestamp(bytes) else { return ready((!again).then_some(item)) };
        let position = reached.1.advance(*source, time);
        let newest = delivered.of(*source);
        if again && position <= *newest {
            return ready(None);
        }
        *newest = position.max(*newest);
        ready(Some(Ok(Output { source: *source, bytes: bytes.slice(if timestamps { 0 } else { text }..) })))
    });
    kept.boxed()
}

/// The time of a message, and where its text begins.
pub(super) fn timestamp(message: &[u8]) -> Option<(Timestamp, usize)> {
    let space = message.iter().position(|byte| *byte == b' ')?;
    Some((std::str::from_utf8(&message[..space]).ok()?.parse().ok()?, space + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    /// Messages as words: the second, `o` or `e` for the output, and the text. `!` is an error.
    fn log(words: &str) -> OutputStream {
        let message = |word: &str| {
            let (second, rest) = word.split_once(':').ok_or_else(|| Error::not_found("c1"))?;
            let source = if rest.starts_with('e') { Source::Stderr } else { Source::Stdout };
            let time = Timestamp::from_second(second.parse().unwrap()).unwrap();
            Ok(Output { source, bytes: format!("{time:.9} {}", &rest[1..]).into() })
        };
        futures::stream::iter(words.split_whitespace().map(message).collect::<Vec<_>>()).boxed()
    }

    /// Logs that are separated by `|`.
    fn logs(all: &str) -> BoxStream<'static, OutputStream> {
        futures::stream::iter(all.split('|').map(log).collect::<Vec<_>>()).boxed()
    }

    async fn text(output: OutputStream) -> String {
        let piece =
            |item: crate::Result<Output>| item.map_or("!".into(), |it| String::from_utf8_lossy(&it.bytes).into_owned());
        output.map(piece).collect().await
    }

    #[tokio::test]
    async fn each_log_message_is_delivered_once() {
        for (case, followed, end, floor, expected) in [
            ("nothing was lost", "1:oA 2:eB", "1:oA 2:eB", 0, "AB"),
            ("the last lines were", "1:oA", "1:oA 2:oB 3:eC", 0, "ABC"),
            ("all was", "", "1:oA", 0, "A"),
            ("the end of a long line was", "1:oA 1:oB", "1:oA 1:oB 1:oC", 0, "ABC"),
            ("both outputs have their own order", "3:eA 1:oB", "3:eA 1:oB 2:oC", 0, "ABC"),
            ("the clock was set back", "5:oA 1:oB", "5:oA 1:oB", 0, "AB"),
            ("older lines were not asked for", "2:oC", "1:eA 2:oB 2:oC 6:eD", 5, "CD"),
            ("the engine restarted twice", "1:oA", "1:oA | 1:oA 2:oB | 1:oA 2:oB", 0, "AB"),
            ("the container is gone", "1:oA", "!", 0, "A"),
            ("an error is passed on", "1:oA !", "", 0, "A!"),
        ] {
            let floor = Timestamp::from_second(floor).unwrap();
            assert_eq!(text(complete(log(followed), logs(end), floor, false)).await, expected, "{case}");
        }
        let timed = complete(log("1:oA"), logs("1:oA 2:oB"), Timestamp::MIN, true);
        assert_eq!(text(timed).await, "1970-01-01T00:00:01.000000000Z A1970-01-01T00:00:02.000000000Z B");
    }
}
