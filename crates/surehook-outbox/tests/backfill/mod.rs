//! Back-fills: an endpoint is told of earlier events, in order, each once, none left out, whatever happens meanwhile.

mod choice;
mod ends;
mod ground;
mod order;
