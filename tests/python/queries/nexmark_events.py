"""Seeded events of an online auction, with the proportions and hot keys of the Nexmark benchmark."""

from random import Random

from dialects import EPOCH_MS, timestamp

PERSON, AUCTION, BID = range(3)
FIRST_ID = 1000
# A hot key changes after so many new people or auctions.
HOT_FOR = 100
CHANNELS = ("Apple", "Google", "Facebook", "Baidu")
DELAY_S = 4
LAST_MS = EPOCH_MS + 100 * 86_400_000
# Closes all windows, and is in no view.
LAST = {"event_type": 3, "bid": {"dateTime": timestamp(LAST_MS)}}


def events(seed: int, count: int) -> list[dict]:
    """Of each 50, one is a person, three are auctions and 46 are bids; up to 3 s out of order."""
    random = Random(seed)

    def word(length: int) -> str:
        return "".join(random.choices("abcdefgh", k=random.randint(1, length)))

    def pick(known: int, hot_share: float, hot_offset: int = 0) -> int:
        if random.random() < hot_share:
            return FIRST_ID + (known - 1) // HOT_FOR * HOT_FOR + hot_offset
        return FIRST_ID + random.randrange(max(0, known - HOT_FOR), known)

    found, people, auctions = [], 0, 0
    for number in range(count):
        # The jumps reach every time of day that q14 distinguishes.
        ms = EPOCH_MS + number * 50 + number * 4 // count * 7 * 3_600_000 - random.randrange(3000)
        fields = {"dateTime": timestamp(ms), "extra": word(40)}
        if number % 50 == 0:
            fields |= {"id": FIRST_ID + people, "name": word(12)}
            found.append({"event_type": PERSON, "person": fields})
            people += 1
        elif number % 50 <= 3:
            fields |= {"id": FIRST_ID + auctions, "seller": pick(people, 0.75)}
            found.append({"event_type": AUCTION, "auction": fields})
            auctions += 1
        else:
            url = f"https://shop.example/{word(5)}/{word(5)}/{word(5)}/item.htm?query=1"
            channel = random.choice(CHANNELS) if random.random() < 0.5 else f"channel-{word(3)}"
            if channel not in CHANNELS and random.random() < 0.9:
                url += f"&channel_id={random.randrange(10_000)}"
            fields |= {"auction": pick(auctions, 0.5), "bidder": pick(people, 0.75, 1),
                       "price": round(100 * 10 ** (6 * random.random())),
                       "channel": channel, "url": url}
            found.append({"event_type": BID, "bid": fields})
    return found
