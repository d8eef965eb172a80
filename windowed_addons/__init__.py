"""The halves of the add-ons that several packages share. The core imports none of them."""
