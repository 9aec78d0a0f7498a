"""Economy simulations: operators, their strategies and their PoOT rewards."""
