//! Draws bar charts as a PNG.

use std::collections::BTreeMap;
use std::convert::Infallible;

use embedded_graphics::mono_font::{MonoFont, MonoTextStyle, iso_8859_1};
use embedded_graphics::pixelcolor::Gray8;
use embedded_graphics::prelude::*;
use embedded_graphics::primitives::Rectangle;
use embedded_graphics::text::{Baseline, Text};
use serde_json::Value;

const WIDTH: u32 = 900;
const ROW: i32 = 24;
const MARGIN: i32 = 12;
/// Where the bars start.
const LABELS: i32 = 330;
const LONGEST_BAR: f64 = 450.0;
const BAR: Gray8 = Gray8::new(150);
const FONT: &MonoFont = &iso_8859_1::FONT_9X18;
const TITLE_FONT: &MonoFont = &iso_8859_1::FONT_9X18_BOLD;

/// Labels and values of the bars, by title.
type Charts = BTreeMap<String, Vec<(String, f64)>>;

/// Draws a chart for each figure in a benchmark's result.
pub(super) fn png(result: &Value) -> std::io::Result<Vec<u8>> {
    let mut charts = Charts::new();
    collect("", "", result, &mut charts);
    let rows: usize = charts.values().map(|bars| bars.len() + 2).sum();
    let mut picture = Picture::new(i32::try_from(rows).map_err(std::io::Error::other)? * ROW + 2 * MARGIN);
    let mut y = MARGIN;
    for (title, bars) in &charts {
        picture.text(MARGIN, y, title, TITLE_FONT);
        y += ROW;
        let largest = bars.iter().map(|(_, value)| *value).fold(0.0, f64::max);
        for bar in bars {
            picture.bar(y, bar, largest);
            y += ROW;
        }
        y += ROW;
    }
    picture.encode()
}

/// Finds the measured values, which are all fractional numbers. Whole numbers and texts identify the rows of a table.
fn collect(table: &str, place: &str, value: &Value, charts: &mut Charts) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let name = name.replace('_', " ");
                match value.as_f64().filter(|_| value.is_f64()) {
                    Some(figure) => {
                        let title = format!("{table} {name}").trim().to_owned();
                        charts.entry(title).or_default().push((place.trim().to_owned(), figure));
                    }
                    None => collect(table, &format!("{place} {name}"), value, charts),
                }
            }
        }
        Value::Array(rows) => {
            for row in rows {
                let clients = row["clients"].as_u64().map(|clients| clients.to_string());
                let row_of =
                    [row["system"].as_str().unwrap_or_default(), &clients.unwrap_or_default()].join(" ");
                collect(&format!("{table}{place}"), &row_of, row, charts);
            }
        }
        _ => {}
    }
}

/// A greyscale picture, row by row.
struct Picture {
    size: Size,
    dots: Vec<u8>,
}

impl Picture {
    fn new(height: i32) -> Self {
        let size = Size::new(WIDTH, height.unsigned_abs());
        Self { size, dots: vec![Gray8::WHITE.luma(); (size.width * size.height) as usize] }
    }

    fn bar(&mut self, y: i32, (label, value): &(String, f64), largest: f64) {
        self.text(MARGIN, y, label, FONT);
        #[expect(clippy::cast_possible_truncation, reason = "dots of a picture")]
        let end = LABELS + if largest > 0.0 { (value.max(0.0) / largest * LONGEST_BAR) as i32 } else { 0 };
        let bar = Rectangle::with_corners(Point::new(LABELS, y), Point::new(end, y + ROW - 8));
        let Ok(()) = self.fill_solid(&bar, BAR);
        let figure = if *value >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") };
        self.text(end + 6, y, &figure, FONT);
    }

    fn text(&mut self, x: i32, y: i32, text: &str, font: &MonoFont) {
        let style = MonoTextStyle::new(font, Gray8::BLACK);
        let Ok(_) = Text::with_baseline(text, Point::new(x, y), style, Baseline::Top).draw(self);
    }

    fn encode(&self) -> std::io::Result<Vec<u8>> {
        let mut file = Vec::new();
        // Its default is 8-bit greyscale.
        let mut writer = png::Encoder::new(&mut file, self.size.width, self.size.height).write_header()?;
        writer.write_image_data(&self.dots)?;
        writer.finish()?;
        Ok(file)
    }
}

impl OriginDimensions for Picture {
    fn size(&self) -> Size {
        self.size
    }
}

impl DrawTarget for Picture {
    type Color = Gray8;
    type Error = Infallible;

    fn draw_iter<I: IntoIterator<Item = Pixel<Gray8>>>(&mut self, pixels: I) -> Result<(), Infallible> {
        let area = self.bounding_box();
        for Pixel(at, shade) in pixels.into_iter().filter(|pixel| area.contains(pixel.0)) {
            self.dots[(at.y.unsigned_abs() * WIDTH + at.x.unsigned_abs()) as usize] = shade.luma();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_figure_has_a_bar() {
        let result = json!({
            "locks": [{"system": "one", "clients": 64, "per_s": 1.5}, {"system": "other", "clients": 1, "per_s": 2.5}],
            "kills": 20, "failover": {"worst_s": 0.5, "all_s": [0.5]},
        });
        let mut charts = Charts::new();
        collect("", "", &result, &mut charts);
        let bars = vec![("one 64".to_owned(), 1.5), ("other 1".to_owned(), 2.5)];
        let wanted =
            [("locks per s".to_owned(), bars), ("worst s".to_owned(), vec![("failover".to_owned(), 0.5)])];
        assert_eq!(charts, wanted.into());

        let file = png(&result).unwrap();
        let mut reader = png::Decoder::new(std::io::Cursor::new(file)).read_info().unwrap();
        let mut dots = vec![0; reader.output_buffer_size().unwrap()];
        reader.next_frame(&mut dots).unwrap();
        let bar = |row: &[u8]| row.split(|dot| *dot != BAR.luma()).map(<[u8]>::len).max().unwrap();
        let mut lengths: Vec<_> = dots.chunks(WIDTH as usize).map(bar).collect();
        lengths.dedup();
        assert_eq!(lengths, [0, 271, 0, 451, 0, 451, 0]);
    }
}
