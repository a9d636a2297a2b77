"""Turn a business's needs into a proposal: which servers at what price, or why Holdfast does not fit."""
