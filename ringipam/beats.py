"""Re-exports the messages of virtual addresses."""

from ringipam.core.wire.election import Ballot as Ballot
from ringipam.features.virtual.messages import SUPPORT_MS as SUPPORT_MS
from ringipam.features.virtual.messages import VOTERS as VOTERS
from ringipam.features.virtual.messages import AskVote as AskVote
from ringipam.features.virtual.messages import Beat as Beat
from ringipam.features.virtual.messages import GiveUp as GiveUp
from ringipam.features.virtual.messages import HandOver as HandOver
from ringipam.features.virtual.messages import Neighbours as Neighbours
from ringipam.features.virtual.messages import NewerVoters as NewerVoters
from ringipam.features.virtual.messages import Support as Support
from ringipam.features.virtual.messages import Vote as Vote
from ringipam.features.virtual.messages import VoterSet as VoterSet
from ringipam.features.virtual.messages import read_voters as read_voters
