mod model;
mod replay;
