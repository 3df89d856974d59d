//! Decodes JPEG and PNG files and turns them into a model's input, as Pillow and torchvision do.

use std::io::Cursor;

use dml_net::{
    protocol::tensor::{ElementType, Tensor},
    serving::onnx::{
        Channels, TensorLayout,
        wire::{Failure, ImagePipeline, Resize},
    },
};
use image::{DynamicImage, ImageDecoder, ImageFormat, ImageReader, Limits, RgbImage};

use super::resample::{Axis, resample};

/// Maximum number of pixels in an image. It is checked before the image is decoded.
const MAX_PIXELS: u64 = 64 << 20;

/// Maximum height and width of an image.
const MAX_SIDE: u32 = 1 << 15;

/// Maximum size of a decoded image, which takes up to eight bytes per pixel.
const MAX_DECODED_BYTES: u64 = 256 << 20;

/// Returns the input tensor for a batch of image files.
pub(super) fn tensor(pipeline: &ImagePipeline, files: &[Tensor]) -> Result<Tensor, Failure> {
    let mut data = Vec::new();
    for (index, file) in files.iter().enumerate() {
        let decoded = std::panic::catch_unwind(|| decode(file.data()));
        let decoded = decoded.unwrap_or_else(|_| Err("the image is corrupt".into()));
        let mut image = decoded.map_err(|reason| Failure::BadImage { index, reason })?;
        if pipeline.channels == Channels::Gray {
            to_gray(&mut image);
        }
        append(pipeline, &resize_and_crop(pipeline, &image), &mut data);
    }
    let [height, width] = pipeline.crop.map(|side| side as usize);
    let shape = match pipeline.layout {
        TensorLayout::Nchw => vec![files.len(), pipeline.channels.count(), height, width],
        TensorLayout::Nhwc => vec![files.len(), height, width, pipeline.channels.count()],
    };
    Tensor::new(&pipeline.input, pipeline.datatype, shape, data.into())
        .map_err(|error| Failure::Rejected(error.to_string()))
}

fn decode(file: &[u8]) -> Result<RgbImage, String> {
    let format = match image::guess_format(file) {
        Ok(ImageFormat::Jpeg) if !is_complete_jpeg(file) => return Err("the JPEG file is truncated".into()),
        Ok(format @ (ImageFormat::Jpeg | ImageFormat::Png)) => format,
        Ok(_) | Err(_) => return Err("the file is neither a JPEG nor a PNG image".into()),
    };
    let unreadable = |error: image::ImageError| {
        let reason = error.to_string();
        format!("the image cannot be decoded: {}", reason.split_whitespace().collect::<Vec<_>>().join(" "))
    };
    let mut limits = Limits::default();
    limits.max_alloc = Some(MAX_DECODED_BYTES);
    let mut reader = ImageReader::with_format(Cursor::new(file), format);
    reader.limits(limits);
    let decoder = reader.into_decoder().map_err(unreadable)?;
    let (width, height) = decoder.dimensions();
    let pixels = u64::from(width) * u64::from(height);
    if !(1..=MAX_PIXELS).contains(&pixels)
        || width.max(height) > MAX_SIDE
        || decoder.total_bytes() > MAX_DECODED_BYTES
    {
        return Err(format!(
            "an image of {width} × {height} pixels is too large: the limits are {MAX_PIXELS} pixels, {MAX_SIDE} per side and {} MiB decoded",
            MAX_DECODED_BYTES >> 20
        ));
    }
    Ok(DynamicImage::from_decoder(decoder).map_err(unreadable)?.into_rgb8())
}

/// Returns `true` if an end-of-image marker follows the first scan (ITU-T T.81, annex B). The decoder would fill
/// the rest of a truncated image with gray.
fn is_complete_jpeg(file: &[u8]) -> bool {
    const START_OF_SCAN: u8 = 0xda;
    const END_OF_IMAGE: u8 = 0xd9;
    let mut rest = file.get(2..).unwrap_or_default();
    loop {
        // Segments are skipped whole, because one may hold a thumbnail with markers of its own.
        let skipped = match *rest {
            [0xff, START_OF_SCAN, ..] => return rest.windows(2).any(|pair| pair == [0xff, END_OF_IMAGE]),
            [0xff, 0xc0..=0xfe, high, low, ..] => 2 + usize::from(u16::from_be_bytes([high, low])),
            [_, ..] => 1,
            [] => return false,
        };
        rest = rest.get(skipped..).unwrap_or_default();
    }
}

/// Replaces each channel with the luma of ITU-R BT.601.
fn to_gray(image: &mut RgbImage) {
    for pixel in image.pixels_mut() {
        let [red, green, blue] = pixel.0.map(u32::from);
        pixel.0 = [((red * 19_595 + green * 38_470 + blue * 7_471 + 0x8000) >> 16) as u8; 3];
    }
}

fn resize_and_crop(pipeline: &ImagePipeline, image: &RgbImage) -> Vec<[u8; 3]> {
    let original = [image.height(), image.width()].map(|side| side as usize);
    let resized = match pipeline.resize {
        Resize::Exact(sides) => sides.map(|side| side as usize),
        Resize::ShorterSide(length) => {
            let shorter = original[0].min(original[1]);
            original.map(|side| side * length as usize / shorter)
        }
    };
    let [rows, columns] = [0, 1].map(|axis| {
        let cropped = pipeline.crop[axis] as usize;
        let start = ((resized[axis] - cropped) as f64 / 2.0).round_ties_even() as usize;
        Axis { original: original[axis], resized: resized[axis], kept: start..start + cropped }
    });
    resample(image.as_raw().as_chunks().0, &rows, &columns, pipeline.interpolation)
}

/// Appends the normalized values of one image in the input's layout.
fn append(pipeline: &ImagePipeline, pixels: &[[u8; 3]], data: &mut Vec<u8>) {
    let channels = pipeline.channels.count();
    data.reserve(pixels.len() * channels * pipeline.datatype.size().unwrap_or(1));
    let mut push = |pixel: &[u8; 3], channel: usize| {
        let value = pixel[if pipeline.channels == Channels::Bgr { 2 - channel } else { channel }];
        if pipeline.datatype == ElementType::Uint8 {
            data.push(value);
        } else {
            let normalized =
                (f32::from(value) * pipeline.scale - pipeline.mean[channel]) / pipeline.std[channel];
            data.extend_from_slice(&normalized.to_le_bytes());
        }
    };
    match pipeline.layout {
        TensorLayout::Nchw => {
            for channel in 0..channels {
                pixels.iter().for_each(|pixel| push(pixel, channel));
            }
        }
        TensorLayout::Nhwc => {
            for pixel in pixels {
                (0..channels).for_each(|channel| push(pixel, channel));
            }
        }
    }
}
