//! Completes the declared preprocessing of images from the shape of a model's input.

use dml_net_protocol::tensor::{ElementType, TensorSpec};

use super::{
    declaration::{Channels, ImageDeclaration, ImageSize, MAX_IMAGE_SIDE, TensorLayout},
    wire::{ImagePipeline, Resize},
};

/// Returns the preprocessing, or an error if its result would not fit the input.
pub(super) fn pipeline(image: &ImageDeclaration, inputs: &[TensorSpec]) -> Result<ImagePipeline, String> {
    let [TensorSpec { name, datatype, shape, .. }] = inputs else {
        return Err(format!("`image` needs a model with one input, not {}", inputs.len()));
    };
    let (&[_, second, third, fourth], ElementType::Fp32 | ElementType::Uint8) = (shape.as_slice(), datatype)
    else {
        return Err(format!(
            "`image` needs an FP32 or UINT8 input with four dimensions, but '{name}' is {} {shape:?}",
            datatype.name()
        ));
    };
    let layout = match (image.layout, second, fourth) {
        (Some(layout), ..) => layout,
        (None, 1 | 3, _) => TensorLayout::Nchw,
        (None, _, 1 | 3) => TensorLayout::Nhwc,
        (None, ..) => {
            return Err(format!(
                "the shape {shape:?} has no dimension of 1 or 3 channels: set `image.layout`"
            ));
        }
    };
    let (depth, sides) = match layout {
        TensorLayout::Nchw => (second, [third, fourth]),
        TensorLayout::Nhwc => (fourth, [second, third]),
    };
    let channels = image.channels.unwrap_or(if depth == 1 { Channels::Gray } else { Channels::Rgb });
    if depth >= 0 && depth != channels.count() as i64 {
        return Err(format!("the input has {depth} channels, but the image has {}", channels.count()));
    }
    if *datatype == ElementType::Uint8
        && (image.scale.is_some() || image.mean.is_some() || image.std.is_some())
    {
        return Err("a UINT8 input takes pixels as they are: remove `scale`, `mean` and `std`".into());
    }
    let per_channel = |field: &str, values: &Option<Vec<f32>>, default: f32| match values.as_deref() {
        None => Ok(vec![default; channels.count()]),
        Some([value]) => Ok(vec![*value; channels.count()]),
        Some(values) if values.len() == channels.count() => Ok(values.to_vec()),
        Some(_) => Err(format!("`image.{field}` must have one value, or one per channel")),
    };
    let (resize, crop) = sizes(image, sides)?;
    Ok(ImagePipeline {
        input: name.clone(),
        datatype: *datatype,
        resize,
        crop,
        interpolation: image.interpolation,
        channels,
        layout,
        scale: image.scale.unwrap_or(1.0 / 255.0),
        mean: per_channel("mean", &image.mean, 0.0)?,
        std: per_channel("std", &image.std, 1.0)?,
    })
}

/// Returns the sizes of the resized image and of its crop, given the height and the width of the input.
fn sizes(image: &ImageDeclaration, input: [i64; 2]) -> Result<(Resize, [u32; 2]), String> {
    let fixed = match input.map(u32::try_from) {
        [Ok(height), Ok(width)] => Some([height, width]),
        _ => None,
    };
    let crop = image.crop.map(ImageSize::sides).or(fixed).or(image.resize.map(ImageSize::sides));
    let crop = crop.ok_or("the input's height and width vary: set `image.resize`")?;
    if crop.iter().any(|side| !(1..=MAX_IMAGE_SIDE).contains(side)) {
        return Err(format!("an image input must have 1 to {MAX_IMAGE_SIDE} pixels per side, not {crop:?}"));
    }
    if input.iter().zip(crop).any(|(expected, side)| *expected >= 0 && *expected != i64::from(side)) {
        return Err(format!("the image is cropped to {crop:?}, but the input's size is {input:?}"));
    }
    let resize = image.resize.unwrap_or(ImageSize::Exact(crop));
    if resize.sides().iter().zip(crop).any(|(resized, cropped)| *resized < cropped) {
        return Err(format!("`image.resize` is smaller than the crop of {crop:?}"));
    }
    match resize {
        ImageSize::Side(side) => Ok((Resize::ShorterSide(side), crop)),
        ImageSize::Exact(sides) => Ok((Resize::Exact(sides), crop)),
    }
}
